"""Runs the shell examples of the README and the tutorial, taken from the pages.

Each line is one command, which must succeed. A comment `# fails` or `# prints TEXT` says what else to expect.
"""

import os
import re
import shlex
import shutil
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from features.packaging.projects import compose_command, run
from harness import containers
from harness.local import cache_directory
from harness.ottla import OttlaProcesses
from harness.process import run_to_end

ROOT = containers.DEPLOY.parent
#: Checks what cargo would rely on, and leaves the binary under test where cargo would leave its own.
_CARGO = """[ "$*" = "build --locked --profile quick --package ottla" ] || exit 1
[ -s "$ROCKSDB_LIB_DIR/librocksdb.a" ] && [ -s "$ROCKSDB_LIB_DIR/libstdc++.a" ] || exit 1
mkdir -p "$CARGO_TARGET_DIR/quick" && ln -s {binary} "$CARGO_TARGET_DIR/quick/ottla"
"""


class Readme(NamedTuple):
    """The README's examples. A further one fails these tests until it has a name here, and a test."""

    demo: str
    path: str
    brokers: str
    tests: str
    install: str


def examples(page: str) -> list[str]:
    blocks = re.findall(r"(?ms)^```(\w*)\n(.*?)^```", (ROOT / page).read_text())
    assert {language for language, _ in blocks} - {"text"} == {"sh"}
    return [block for language, block in blocks if language == "sh"]


def readme() -> Readme:
    return Readme(*examples("README.md"))


class Shell:
    """Runs examples in a directory that links to the clone's files, so that they write nothing into the clone."""

    def __init__(self, work: Path) -> None:
        self.work, self.clone, self.programs = work, work / "clone", work / "bin"
        self.programs.mkdir()
        link_entries(ROOT, self.clone, but="ottla-chaos.html")
        self.environment = os.environ | {"PATH": f"{self.programs}:{os.environ['PATH']}", "TMPDIR": str(work)}

    def add_program(self, name: str, script: str) -> None:
        (self.programs / name).write_text(f"#!/bin/sh\n{script}")
        (self.programs / name).chmod(0o755)

    def run(self, *blocks: str) -> None:
        """Runs all lines in one shell, up to the first that does not do what its comment says."""
        script, output = ["set -o pipefail", f"cd {shlex.quote(str(self.clone))}"], shlex.quote(f"{self.work}/output")
        for line in "".join(blocks).splitlines():
            command, _, comment = line.partition(" # ")
            checks = [f"[ $status = {int(comment == 'fails')} ]"]
            if comment.startswith("prints "):
                checks.append(f'[ "$(cat {output})" = {shlex.quote(comment.removeprefix("prints "))} ]')
            script += [
                f"echo {shlex.quote(f'$ {line}')}", f"{{ {command}; }} >{output}", "status=$?", f"cat {output}",
                f'{" && ".join(checks)} || {{ echo "unexpected result, with exit code $status"; exit 1; }}',
            ]
        assert run_to_end(["bash", "-c", "\n".join(script)], self.environment) == 0, "see the output"


def link_entries(source: Path, directory: Path, but: str) -> None:
    directory.mkdir()
    for entry in source.iterdir():
        if entry.name != but:
            (directory / entry.name).symlink_to(entry)


@pytest.fixture
def shell(workspace: Path) -> Shell:
    return Shell(workspace)


@pytest.fixture
def docker_shell(shell: Shell, binary: Path) -> Iterator[Shell]:
    """A shell with `ottla` and `docker compose`, whose image and compose project are the tests' own."""
    (shell.programs / "ottla").symlink_to(binary)
    compose = shlex.join(compose_command()).replace("docker ", f"{shutil.which('docker')} ")
    shell.add_program("docker", f'[ "$1" = compose ] || exec {shutil.which("docker")} "$@"\nshift\nexec {compose} "$@"')
    containers.build_image(binary)
    cluster = containers.OttlaContainers()
    shell.environment |= dict(
        COMPOSE_PROJECT_NAME=cluster.project, OTTLA_IMAGE=containers.IMAGE, OTTLA_BASE_IMAGE=containers.BASE_IMAGE
    )
    yield shell
    cluster.close(failed=False)


def test_the_test_command_of_the_readme_is_that_of_ci() -> None:
    """That command is what runs this test."""
    assert f"- run: {readme().tests}" in (ROOT / ".github/workflows/tests.yml").read_text()


@pytest.mark.full
@pytest.mark.timeout(1200)
def test_the_demo_runs_from_an_empty_cache_without_conda(shell: Shell, binary: Path) -> None:
    """Everything is real but the compiler and the environment of tests/python.sh, which is reused."""
    shell.add_program("cargo", _CARGO.format(binary=shlex.quote(str(binary))))
    for name in ("conda", "mamba", "micromamba"):
        shell.add_program(name, "exit 1")
    link_entries(Path.home(), shell.work / "home", but=".cache")
    for name in ("XDG_CACHE_HOME", "CARGO_TARGET_DIR", "ROCKSDB_LIB_DIR", "ROCKSDB_COMPILE"):
        shell.environment.pop(name, None)
    shell.environment |= dict(HOME=str(shell.work / "home"), OTTLA_TESTS_CACHE=str(cache_directory()))
    shell.run(readme().demo, readme().path, f"realpath $(command -v ottla) # prints {binary.resolve()}\n")


@pytest.mark.full
def test_a_failed_download_of_rocksdb_is_an_error_and_compiles_nothing(shell: Shell) -> None:
    shell.add_program("cargo", "echo cargo has run")
    for name in ("ROCKSDB_LIB_DIR", "ROCKSDB_COMPILE"):
        shell.environment.pop(name, None)
    empty_mirror = shell.programs.as_uri()
    environment = shell.environment | dict(XDG_CACHE_HOME=str(shell.work), CONDA_CHANNEL_ALIAS=empty_mirror)
    command = [containers.DEPLOY / "cargo.sh", "build"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, "")
    assert empty_mirror in done.stderr and "ROCKSDB_COMPILE=1" in done.stderr
    assert not list(shell.work.glob("ottla-rocksdb-*[0-9]"))
    assert run(*command, **environment | {"ROCKSDB_COMPILE": "1"}) == "cargo has run\n"


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_the_brokers_of_the_readme_lose_nothing(docker_shell: Shell) -> None:
    docker_shell.run(readme().brokers)


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_the_tutorial_works_from_top_to_bottom(docker_shell: Shell) -> None:
    docker_shell.run(*examples("docs/tutorial.md"))
    assert (docker_shell.clone / "ottla-chaos.html").is_file()


@pytest.mark.full
@pytest.mark.timeout(3600)
def test_cargo_installs_a_working_binary_from_a_git_url(shell: Shell) -> None:
    """Installs the last commit. `--debug` saves the optimizer's time, and `nice` leaves the CPU to other tests.

    The target directory is new, because cargo would replace the binary that other tests are running.
    """
    shell.environment |= dict(
        CARGO_INSTALL_ROOT=str(shell.work / "installed"), CARGO_TARGET_DIR=str(shell.work / "target"),
        CARGO_INCREMENTAL="0",
    )
    # Cargo keeps a clone for each URL, so the URL must be the same in every run.
    shell.clone = ROOT
    shell.run(f"nice -n 19 {readme().install.strip()} --debug\n")
    installed = shell.work / "installed/bin/ottla"
    version = tomllib.loads(run("git", "-C", ROOT, "show", "HEAD:Cargo.toml"))["workspace"]["package"]["version"]
    assert run(installed, "--version").split() == ["ottla", version]
    with OttlaProcesses(installed, brokers=1) as cluster:
        cluster.cli.run("topic create orders")
        cluster.cli.run("produce orders", stdin="one\n")
        assert cluster.cli.run("consume orders --from-beginning --until-end").out == "one\n"
