"""Controls which tests run concurrently under pytest-xdist.

Tests that share a cluster run on one worker, in order. Tests marked `alone` run last, on one worker. That worker
takes an exclusive file lock, which the others hold in shared mode until they have finished.
"""

import fcntl
import functools
import os
from collections.abc import Generator

import pytest

from harness.plugins.selection import target_of


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None, None, None]:
    groups = {item: _group(item) for item in items}
    for item, group in groups.items():
        if group:
            item.add_marker(pytest.mark.xdist_group(group))
    position = {item: index for index, item in enumerate(items)}
    yield
    # Start the xdist groups first, because they take longest.
    items.sort(key=lambda item: (_is_alone(item), not groups[item], target_of(item), position[item]))


def _group(item: pytest.Item) -> str | None:
    if _is_alone(item):
        return "alone"
    if item.get_closest_marker("docker"):
        return "docker"  # The compose file publishes fixed ports.
    if "shared_cluster" in item.fixturenames:
        suite = item.path.parent.relative_to(item.config.rootpath).parts[:2]
        return "-".join([*suite, target_of(item)])
    return None


def _is_alone(item: pytest.Item) -> bool:
    return item.get_closest_marker("alone") is not None


@pytest.hookimpl(wrapper=True, tryfirst=True)  # Outermost: the wait does not count against the test's timeout.
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, object, object]:
    if not hasattr(item.config, "workerinput"):
        return (yield)
    lock = _lock_file(item.config.option.basetemp)
    fcntl.flock(lock, fcntl.LOCK_EX if _is_alone(item) else fcntl.LOCK_SH)
    try:
        return (yield)
    finally:
        if nextitem is None:
            fcntl.flock(lock, fcntl.LOCK_UN)


@functools.cache
def _lock_file(worker_temp: str) -> int:
    """Opens the lock file in the parent directory that all workers of one run share."""
    return os.open(os.path.join(os.path.dirname(worker_temp), "alone.lock"), os.O_RDWR | os.O_CREAT, 0o644)
