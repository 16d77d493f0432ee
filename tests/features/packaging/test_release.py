"""The workflows, and the scripts that are their steps. Only the calls to a registry and to GitHub are faked."""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sys
import tomllib
from itertools import product
from pathlib import Path

import pytest

from harness import containers, raw
from harness.clients.scripts import NAMES as SCRIPTS
from harness.containers import DEPLOY
from harness.local import cache_directory
from harness.ottla import OttlaProcesses

WORKFLOW = DEPLOY.parent / ".github/workflows/release.yml"
TESTS_WORKFLOW = WORKFLOW.with_name("tests.yml")
VERSION = tomllib.loads((DEPLOY.parent / "Cargo.toml").read_text())["workspace"]["package"]["version"]
REPOSITORY = "registry.invalid/team/ottla"
CHANGELOG = "# Changelog\n\n## 1.2.30\n\nNewer.\n\n## 1.2.3 (a date)\n\n### Added\n\nThis.\n\n## 1.2.2\n\nOlder.\n"
#: Records the commands that need the network, with their input, and runs the others.
_FAKE = """#!/bin/sh
case $1 in
    login | release) echo "{name} $*" >>{log} && cat >>{log} ;;
    push | buildx) echo "{name} $*" >>{log} ;;
    *) exec {real} "$@" ;;
esac
"""
#: A machine with Python, but without Rust or Docker, on which a user has installed the archive and the wheel.
_USER_IMAGE = f"""FROM {containers.BASE_IMAGE}
RUN apt-get update && apt-get install --yes --no-install-recommends python3-venv && python3 -m venv /venv
COPY . /dist
RUN /venv/bin/pip install --no-index /dist/*.whl && tar -xf /dist/*.tar.gz --directory /opt --strip-components 1
USER nobody
"""


def run(*command: str | Path, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=False)


class Release:
    """Runs the `release.sh` of a directory."""

    def __init__(self, deploy: Path, work: Path) -> None:
        self._script, self._log = deploy / "release.sh", work / "log"
        self._log.touch()
        for name in ("docker", "gh"):
            (work / name).write_text(_FAKE.format(name=name, log=self._log, real=shutil.which(name) or "false"))
            (work / name).chmod(0o755)
        self.environment = dict(
            PATH=f"{work}:{os.environ['PATH']}", IMAGE_REPOSITORY=REPOSITORY, REGISTRY_USERNAME="user",
            REGISTRY_PASSWORD="secret", OTTLA_BASE_IMAGE=containers.BASE_IMAGE,
        )

    def __call__(self, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
        return run(self._script, *arguments, **self.environment)

    def faked(self) -> list[str]:
        return self._log.read_text().splitlines()


def release_of(version: str, root: Path) -> Release:
    """Creates a project with this version and `CHANGELOG`."""
    for name in ("deploy", "docs"):
        (root / name).mkdir()
    shutil.copy(DEPLOY / "release.sh", root / "deploy")
    (root / "Cargo.toml").write_text(f'[workspace.package]\nversion = "{version}"\n\n[other]\nversion = "9"\n')
    (root / "docs/CHANGELOG.md").write_text(CHANGELOG)
    return Release(root / "deploy", root)


@pytest.fixture(scope="module")
def archive(binary: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    done = run(DEPLOY / "dist.sh", "--no-image", tmp_path_factory.mktemp("dist"), binary)
    assert done.returncode == 0, done.stderr
    return Path(done.stdout.splitlines()[0])


@pytest.mark.full
def test_actionlint_accepts_the_workflows() -> None:
    prefix = cache_directory() / "actionlint"
    path = f"{os.environ['PATH']}:{prefix / 'bin'}"
    if not shutil.which("actionlint", path=path) and shutil.which("micromamba"):
        channel = ["--override-channels", "--channel", "conda-forge"]
        run("micromamba", "create", "--yes", "--prefix", prefix, *channel, "actionlint", "shellcheck")
    if not shutil.which("actionlint", path=path):
        pytest.skip("actionlint is missing, and micromamba could not install it")
    done = run("actionlint", WORKFLOW, TESTS_WORKFLOW, PATH=path)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_workflow_runs_only_scripts_and_builds_on_the_release_of_its_base_image() -> None:
    text = WORKFLOW.read_text()
    assert {os.access(DEPLOY.parent / name, os.X_OK) for name in re.findall(r"run: (\S+)", text)} == {True}
    assert re.findall(r"rust:[\d.]+-(\w+)", text) == re.findall(r"BASE_IMAGE: debian:(\w+)-slim", text) != []


def test_nothing_is_published_unless_the_tests_pass_and_the_archives_work() -> None:
    def needs(name: str) -> set[str]:
        direct = re.findall(r"[\w-]+", "".join(re.findall(r"(?m)^    needs: (.*)", jobs[name])))
        return set(direct).union(*map(needs, direct))

    header, body = WORKFLOW.read_text().split("\njobs:\n")
    jobs = dict(re.findall(r"(?m)^  ([\w-]+):\n((?:    .*\n|\n)*)", body))
    # A job can publish if it has a secret or a token that may write.
    can_publish = re.compile(r"secrets\b|\bwrite\b").search
    assert "\npermissions: {}\n" in header and not can_publish(header)
    publishing = {name: needs(name) for name, job in jobs.items() if can_publish(job)}
    assert publishing.keys() >= {"image", "publish"}
    assert not {name for name, needed in publishing.items() if not needed >= {"tests", "archive"}}
    assert "uses: ./.github/workflows/tests.yml\n" in jobs["tests"]
    assert "- run: deploy/release.sh test " in jobs["archive"]
    # Either would let a job run although one that it needs has failed.
    assert not re.search(r"\bif:|continue-on-error", body)

    tests = TESTS_WORKFLOW.read_text()
    assert re.search(r"- run: bash tests/run.sh\n(      - |\Z)", tests) and not can_publish(tests)
    assert not re.search(r"(?m)^    if:|continue-on-error", tests)
    assert re.findall(r"rust:\S+", tests) == re.findall(r"rust:\S+", body)


def test_the_current_version_has_release_notes(tmp_path: Path) -> None:
    done = Release(DEPLOY, tmp_path)("check", f"v{VERSION}")
    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(("version", "tag", "repository", "message"), [
    ("1.2.3", "v1.2.2", REPOSITORY, "Cargo.toml has version 1.2.3"),
    ("1.2.4", "v1.2.4", REPOSITORY, "no section '## 1.2.4'"),
    ("1.2.3", "v1.2.3", "", "IMAGE_REPOSITORY"),
], ids=["tag", "changelog", "repository"])
def test_an_invalid_version_tag_or_image_name_stops_the_release(
    tmp_path: Path, version: str, tag: str, repository: str, message: str
) -> None:
    release = release_of(version, tmp_path)
    release.environment["IMAGE_REPOSITORY"] = repository
    done = release("check", tag)
    assert done.returncode == 1 and message in done.stderr


def test_a_release_is_published_only_with_all_archives_and_wheels_intact(tmp_path: Path) -> None:
    release, files = release_of("1.2.3", tmp_path), []
    for machine, name in product(("x86_64", "aarch64"), ("linux-{}.tar.gz", "py3-none-manylinux_2_34_{}.whl")):
        path = tmp_path / f"ottla-1.2.3-{name.format(machine)}"
        files += [path, checksum := Path(f"{path}.sha256")]
        checksum.write_text(f"{hashlib.sha256(b'intact').hexdigest()}  {path.name}\n")
        path.write_text("damaged")
        assert path.name in release("publish", "v1.2.3", tmp_path).stderr and release.faked() == []
        path.write_text("intact")
    assert release("publish", "v1.2.3", tmp_path).returncode == 0
    image = f"{REPOSITORY}:1.2.3"
    assert release.faked() == [
        "docker login --username user --password-stdin registry.invalid", "secret",
        f"docker buildx imagetools create --tag {image} {image}-x86_64 {image}-aarch64",
        f"gh release create v1.2.3 --verify-tag --title Ottla 1.2.3 --notes-file - {' '.join(map(str, files))}",
        "### Added", "", "This.", "",
    ]


def test_an_archive_whose_binary_fails_stops_the_release(tmp_path: Path) -> None:
    release, name = release_of("1.2.3", tmp_path), f"ottla-1.2.3-linux-{platform.machine()}"
    (tmp_path / name / "bin").mkdir(parents=True)
    shutil.copy(shutil.which("false"), tmp_path / name / "bin/ottla")
    path = Path(shutil.make_archive(str(tmp_path / name), "gztar", tmp_path, name))
    Path(f"{path}.sha256").write_text(f"{hashlib.sha256(path.read_bytes()).hexdigest()}  {path.name}\n")
    done = release("test", "v1.2.3", tmp_path)
    assert done.returncode == 1 and "fails `ottla chaos`" in done.stderr


@pytest.mark.full
def test_the_archive_passes_the_release_smoke_test(archive: Path, tmp_path: Path) -> None:
    done = Release(DEPLOY, tmp_path)("test", f"v{VERSION}", archive.parent)
    assert done.returncode == 0 and "PASSED" in done.stdout, done.stdout + done.stderr


@pytest.mark.full
def test_the_archive_unpacks_to_a_working_binary(archive: Path, tmp_path: Path) -> None:
    name = f"ottla-{VERSION}-linux-{platform.machine()}"
    assert Path(f"{archive}.sha256").read_text().split() == [
        hashlib.sha256(archive.read_bytes()).hexdigest(), f"{name}.tar.gz",
    ]
    shutil.unpack_archive(archive, tmp_path)
    for file in ("LICENSE", "docs/CHANGELOG.md", "completions/ottla.bash"):
        assert (tmp_path / name / file).stat().st_size
    for script in (f"kafka-{script}{suffix}" for script in SCRIPTS for suffix in ("", ".sh")):
        assert "--zookeeper" in run(tmp_path / name / "bin" / script, "--zookeeper").stderr
    with OttlaProcesses(tmp_path / name / "bin/ottla", brokers=1) as cluster:
        assert cluster.active_controller() == 1


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_the_image_has_the_binary_of_the_archive(archive: Path, tmp_path: Path) -> None:
    containers.make_base_image()
    release, image = Release(DEPLOY, tmp_path), f"{REPOSITORY}:{VERSION}-{platform.machine()}"
    try:
        done = release("image", f"v{VERSION}", archive.parent)
        assert done.returncode == 0, done.stderr
        assert release.faked()[2:] == [f"docker push {image}"]
        assert run("docker", "run", "--rm", image, "--version").stdout.split() == ["ottla", VERSION]
    finally:
        run("docker", "image", "rm", image)


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_archive_wheel_and_image_work_in_a_clean_container_without_root(binary: Path, tmp_path: Path) -> None:
    containers.make_base_image()
    done = run(DEPLOY / "dist.sh", tmp_path, binary, OTTLA_BASE_IMAGE=containers.BASE_IMAGE)
    assert done.returncode == 0, done.stderr
    image = done.stdout.splitlines()[-1]
    user_image = f"ottla-user:{os.getpid()}"
    shutil.copy(DEPLOY.parent / "tests/examples/chaos/test_failover.py", tmp_path)
    (tmp_path / "Dockerfile").write_text(_USER_IMAGE)
    unprivileged = ("docker", "run", "--rm", "--network", "none", "--cap-drop", "all", "--workdir", "/tmp")
    chaos = ("chaos", "--duration", "5s", "--faults", "kill")
    try:
        for command in (
            (sys.executable, "-m", "pip", "download", "--dest", tmp_path, "--python-version=3.11",
             "--only-binary=:all:", "--constraint", DEPLOY.parent / "tests/requirements.txt",
             "pytest", "confluent-kafka"),
            ("docker", "build", "--tag", user_image, tmp_path),
            (*unprivileged, user_image, "/venv/bin/pytest", "-p", "no:cacheprovider", "/dist/test_failover.py"),
            (*unprivileged, user_image, "/opt/bin/ottla", *chaos),
            (*unprivileged, image, *chaos),
        ):
            done = run(*command)
            assert done.returncode == 0, done.stdout + done.stderr
        size = run(*unprivileged, "--entrypoint", "stat", image, "--format=%s", "/usr/local/bin/ottla").stdout
        assert int(size) < binary.stat().st_size, "the image's binary is not stripped"
    finally:
        run("docker", "image", "rm", image, user_image)


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_a_binary_that_needs_a_newer_glibc_gets_no_image(tmp_path: Path) -> None:
    containers.make_base_image()
    newer = tmp_path / "newer"
    newer.write_bytes(Path(shutil.which("true")).read_bytes().replace(b"GLIBC_2.", b"GLIBC_9."))
    done = run(DEPLOY / "build-image.sh", newer, "ottla:newer", OTTLA_BASE_IMAGE=containers.BASE_IMAGE)
    assert done.returncode == 1 and "GLIBC_9." in done.stderr and "set OTTLA_BASE_IMAGE" in done.stderr
    assert run("docker", "image", "inspect", "ottla:newer").returncode != 0


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_the_up_script_returns_only_when_the_cluster_serves_requests(binary: Path) -> None:
    containers.build_image(binary)
    cluster = containers.OttlaContainers()
    try:
        done = run(DEPLOY / "up.sh", "-p", cluster.project, OTTLA_BINARY=str(binary), OTTLA_IMAGE=containers.IMAGE)
        assert done.returncode == 0, done.stderr
        assert raw.create(("localhost", 9092), "orders", 3, 10) is None
    finally:
        cluster.close(failed=False)
