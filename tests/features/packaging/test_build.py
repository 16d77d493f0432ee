"""`docker compose up` in a bare clone compiles the image. The base images are made from this host's programs.

The real build takes about 20 CPU minutes. If OTTLA_BUILT_TARGET names a target directory with a release build, the
builder starts with a copy of it.
"""

import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from features.packaging.projects import RECORDS, Project, run
from harness import containers

pytestmark = [pytest.mark.long, pytest.mark.docker, pytest.mark.timeout(7200)]

ROOT = containers.DEPLOY.parent
NAME = f"ottla-build-test-{os.getpid()}"
#: Checks what cargo would rely on, and leaves a binary where cargo would.
STAND_IN = """#!/bin/sh -eux
[ "$*" = "build --locked --release --package ottla" ]
[ -s Cargo.lock ] && [ -d proto ] && [ -s tests/fuzz/Cargo.toml ] && [ ! -e docs ] || exit 1
[ -s "$ROCKSDB_LIB_DIR/librocksdb.a" ]
install -D /opt/ottla "$CARGO_TARGET_DIR/release/ottla"
"""


def make_image(tag: str, files: dict[str, Path]) -> None:
    """Adds the host's files that exist to the base image, and its certificate authorities, which a mirror may need."""
    bundle = "/etc/ssl/certs/ca-certificates.crt"
    files = {path: source for path, source in {bundle: Path(bundle), **files}.items() if source.exists()}
    parents = {str(Path(path).parent) for path in files}
    run("docker", "run", "--name", NAME, containers.BASE_IMAGE, "mkdir", "-p", *parents)
    try:
        for path, source in files.items():
            run("docker", "cp", "--follow-link", source, f"{NAME}:{path}")
        run("docker", "commit", "--change", f"ENV SSL_CERT_FILE={bundle} CURL_CA_BUNDLE={bundle}", NAME, tag)
    finally:
        run("docker", "rm", NAME)


@pytest.fixture(autouse=True)
def base_image() -> Iterator[None]:
    containers.make_base_image()
    yield
    run("docker", "image", "rm", "--force", *(f"{NAME}:{tag}" for tag in ("ottla", "rust")))


def comes_up(clone: Path, work: Path, rust_files: dict[str, Path]) -> None:
    make_image(f"{NAME}:rust", rust_files)
    images = dict(BASE_IMAGE=containers.BASE_IMAGE, RUST_IMAGE=f"{NAME}:rust")
    (work / "local.yml").write_text(f"""services:
  broker-1: {{ports: !reset [], build: {{args: {json.dumps(images)}}}}}
  broker-2: {{ports: !reset []}}
  broker-3: {{ports: !reset []}}
""")
    included = {"include": [{"path": [str(clone / "deploy/docker-compose.yml"), str(work / "local.yml")]}]}
    cluster = Project(included, work, {"OTTLA_IMAGE": f"{NAME}:ottla"})
    try:
        cluster.up()
        for node in (1, 2, 3):
            cluster.wait_ready(f"broker-{node}")
        cluster.write("broker-1")
        assert cluster.read("broker-3") == RECORDS
    finally:
        cluster.compose("down", "--volumes", "--timeout", "0")


def test_docker_compose_up_works_in_a_clone_with_autocrlf_and_a_fake_cargo(binary: Path, tmp_path: Path) -> None:
    run("git", "clone", "--quiet", "--config", "core.autocrlf=true", ROOT, tmp_path / "clone")
    assert "w/crlf" not in run("git", "-C", tmp_path / "clone", "ls-files", "--eol")
    (tmp_path / "cargo").write_text(STAND_IN)
    (tmp_path / "cargo").chmod(0o755)
    run("strip", "-o", tmp_path / "ottla", binary)
    files = {"/usr/local/bin/cargo": tmp_path / "cargo", "/opt/ottla": tmp_path / "ottla"}
    comes_up(tmp_path / "clone", tmp_path, files)


def test_docker_compose_up_compiles_the_image_in_a_fresh_clone(tmp_path: Path) -> None:
    toolchain = Path(run("rustc", "--print", "sysroot").strip())
    home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    # prepare.sh puts ~/.cargo/bin on the path, and rustc finds its libraries beside that.
    files = {f"/root/.cargo/{name}": toolchain / name for name in ("bin", "lib")}
    files |= {f"/root/.cargo/{name}": home / name for name in ("config.toml", "registry")}
    if target := os.environ.get("OTTLA_BUILT_TARGET"):
        files["/root/.cache/ottla-target/release"] = Path(target) / "release"
    comes_up(ROOT, tmp_path, files)
