"""Every fault test ends with two checks: no guarantee was violated, and a probe confirmed the fault."""

from collections.abc import Generator
from pathlib import Path

import pytest

from faults.nodes.cases import World
from harness.console import Console


@pytest.fixture
def world(binary: Path, workspace: Path, console: Console) -> World:
    return World(binary, workspace, console)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, None, None]:
    yield
    if world := item.funcargs.get("world"):
        world.verdict()
        assert world.probes, "no probe confirmed that the fault took effect"
