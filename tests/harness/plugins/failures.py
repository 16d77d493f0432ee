"""On a test failure, keeps the node and client logs and prints a command that repeats the test."""

import os
import shlex
import signal
from collections.abc import Generator, Iterator
from contextlib import contextmanager
from typing import TypeVar

import pytest

from harness.cluster import Cluster
from harness.kafka import kafka_home
from harness.local import LocalCluster, run_directory
from harness.plugins.selection import target_of

C = TypeVar("C", bound=Cluster)
_running: list[Cluster] = []


def pytest_configure() -> None:
    # Tear the fixtures down on SIGTERM as on Ctrl-C, so that no node outlives the run.
    signal.signal(signal.SIGTERM, signal.default_int_handler)


@contextmanager
def running(cluster: C, session: pytest.Session, start: bool = True) -> Iterator[C]:
    """Runs a cluster for a fixture. Its logs and data are kept if a test fails meanwhile or is interrupted."""
    failures = session.testsfailed
    if start:
        cluster.__enter__()
    _running.append(cluster)
    try:
        yield cluster
    finally:
        _running.remove(cluster)
        cluster.close(failed=failed_since(session, failures))


def failed_since(session: pytest.Session, failures: int) -> bool:
    """Whether a test has failed since `session.testsfailed` was `failures`, or the run was interrupted."""
    return session.testsfailed > failures or session.exitstatus == pytest.ExitCode.INTERRUPTED


def arguments_for(item: pytest.Item) -> list[str]:
    """The pytest arguments that select exactly this test."""
    name = item.nodeid.partition("::")[2]
    options = item.config.option
    return [
        f"{os.path.relpath(item.path)}::{name}", "--long" if options.long else "--full",
        f"--target={target_of(item)}", f"--binary={options.binary}",
    ]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        report.sections += [(f"Logs of {cluster.name}", cluster.log_tails()) for cluster in _running]
        output = run_directory("failed") / "output.log"
        output.write_text("\n".join([item.nodeid, report.longreprtext, *(text for _, text in report.sections)]))
        kept = [output, *(cluster.directory for cluster in _running if isinstance(cluster, LocalCluster))]
        command = [os.path.relpath(item.config.rootpath / "python.sh"), "-m", "pytest", *arguments_for(item)]
        environment = [f"KAFKA_HOME={kafka_home()}"] if kafka_home() else []
        lines = [*(f"kept: {path}" for path in kept), f"repeat: {shlex.join([*environment, 'bash', *command])}"]
        report.sections.append(("To investigate", "\n".join(lines)))
    return report
