"""Controls which tests run concurrently under pytest-xdist.

Tests that share a cluster run on one worker, in order. The run has three phases. Each worker holds a shared file lock
for every phase that it has yet to leave, so an exclusive lock waits for the end of that phase.
"""

import enum
import fcntl
import functools
import os
from collections.abc import Generator

import pytest

from harness.plugins.selection import target_of


class _Phase(enum.IntEnum):
    ORDINARY = 0
    #: The tests with the marker `timed`, which need little CPU and run beside each other.
    TIMED = 1
    #: The tests with the marker `alone`, on one worker.
    ALONE = 2


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None, None, None]:
    for lock in _locks(config):
        fcntl.flock(lock, fcntl.LOCK_SH)
    groups = {item: _group(item) for item in items}
    for item, group in groups.items():
        if group:
            item.add_marker(pytest.mark.xdist_group(group))
    position = {item: index for index, item in enumerate(items)}
    yield
    # Start the xdist groups first, because they take longest.
    items.sort(key=lambda item: (_phase(item), not groups[item], target_of(item), position[item]))


def _phase(item: pytest.Item) -> _Phase:
    if item.get_closest_marker("alone"):
        return _Phase.ALONE
    return _Phase.TIMED if item.get_closest_marker("timed") else _Phase.ORDINARY


def _group(item: pytest.Item) -> str | None:
    if _phase(item) is not _Phase.ORDINARY:
        return "alone" if _phase(item) is _Phase.ALONE else None
    if item.get_closest_marker("docker"):
        return "docker"  # The compose file publishes fixed ports.
    if "shared_cluster" in item.fixturenames:
        suite = item.path.parent.relative_to(item.config.rootpath).parts[:2]
        return "-".join([*suite, target_of(item)])
    return None


@pytest.hookimpl(wrapper=True, tryfirst=True)  # Outermost: the wait does not count against the test's timeout.
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    for lock in _locks(item.config)[: _phase(item)]:
        for operation in (fcntl.LOCK_UN, fcntl.LOCK_EX, fcntl.LOCK_UN):
            fcntl.flock(lock, operation)
    return (yield)


def pytest_sessionfinish(session: pytest.Session) -> None:
    for lock in _locks(session.config):
        fcntl.flock(lock, fcntl.LOCK_UN)


@functools.cache
def _locks(config: pytest.Config) -> list[int]:
    """Opens a file for each phase, in the directory that all workers of a run share. Empty without workers."""
    if not hasattr(config, "workerinput"):
        return []
    directory = os.path.dirname(config.option.basetemp)
    return [os.open(f"{directory}/{phase.name}.lock", os.O_RDWR | os.O_CREAT, 0o644) for phase in _Phase]
