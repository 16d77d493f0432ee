"""Every fault test ends with two checks: no promise was broken, and a probe saw the fault."""

from collections.abc import Generator
from pathlib import Path

import pytest

from faults.cases import World
from harness.console import Console


@pytest.fixture
def world(binary: Path, workspace: Path, console: Console) -> World:
    return World(binary, workspace, console)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, None, None]:
    yield
    if world := item.funcargs.get("world"):
        world.verdict()
        assert world.probes, "no probe saw the fault: the test proves nothing"
