"""Fixtures for end-to-end tests. README.md shows how to use them; the markers are listed in pyproject.toml."""

import shutil
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from harness.cluster import Cluster
from harness.console import Console
from harness.local import run_directory
from harness.plugins.failures import failed_since, running
from harness.process import run_to_end
from harness.scenario import SKIPPED
from harness.target import create


@pytest.fixture(scope="session")
def binary(pytestconfig: pytest.Config) -> Path:
    """The `ottla` binary under test."""
    path = pytestconfig.option.binary
    if not path.is_file():
        pytest.fail(f"{path} is missing: build it, or set OTTLA_BINARY", pytrace=False)
    return path.absolute()


@pytest.fixture(scope="session")
def target(request: pytest.FixtureRequest) -> str:
    """The kind of cluster: "processes", or one that the test's `targets` marker names."""
    return getattr(request, "param", "processes")


@pytest.fixture
def start_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[Callable[..., Cluster]]:
    """Starts clusters that end with the test: `start_cluster({"num.partitions": "3"}, brokers=1)`.

    The keyword arguments are those of `OttlaProcesses`; the other targets always have three nodes.
    """
    with ExitStack() as stack:

        def start(extra: Mapping[str, str] | None = None, **layout: Any) -> Cluster:
            return stack.enter_context(running(create(target, binary, extra, **layout), request.session))

        yield start


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    """Three running nodes, for this test only."""
    return start_cluster()


@pytest.fixture(scope="module")
def shared_cluster(request: pytest.FixtureRequest, target: str, binary: Path) -> Iterator[Cluster]:
    """Three running nodes for all tests of a module, with the server properties in the module's `SETTINGS`."""
    with running(create(target, binary, getattr(request.module, "SETTINGS", None)), request.session) as cluster:
        yield cluster


@pytest.fixture
def workspace(request: pytest.FixtureRequest) -> Iterator[Path]:
    """A directory on disk for client logs and other files, kept if the test fails."""
    failures, directory = request.session.testsfailed, run_directory(request.node.originalname[:60])
    print(f"workspace: {directory}")
    yield directory
    if not failed_since(request.session, failures):
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def console() -> Console:
    """Prints steps with the time since the test began."""
    return Console()


@pytest.fixture
def run_program(binary: Path) -> Callable[..., None]:
    """Runs a program of this directory, which must succeed: `run_program("examples.flights", "--duration=25")`."""

    def run(module: str, *arguments: str) -> None:
        code = run_to_end([sys.executable, "-m", module, *arguments])
        if code == SKIPPED:
            pytest.skip(f"{module} cannot run on this machine; `-s` shows what is missing")
        assert code == 0, f"{module} failed, see its output"

    return run
