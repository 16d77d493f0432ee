"""Runs each test of this package in the process that has the right version of kafka-python."""

import sys
from pathlib import Path

import pytest

from harness.clients.program import Program, python_program
from protocol.compat.cases import World

#: Extra import path by major version. tests/python.sh installs 2.x in the virtual environment and 3.x beside it.
_PACKAGES = {2: None, 3: Path(sys.prefix) / "kafka-python-3"}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    marker = metafunc.definition.get_closest_marker("versions")
    metafunc.parametrize("version", [
        pytest.param(version, id=f"v{version}", marks=pytest.mark.row(client=f"kafka-python {version}.x"))
        for version in (marker.args if marker else _PACKAGES)
    ])


@pytest.fixture
def servers(world: World) -> str:
    """The bootstrap servers."""
    return world.bootstrap


@pytest.fixture(autouse=True)
def interpreter(world: World, version: int) -> Program:
    """The helper process for this kafka-python version, reused by later tests."""
    return world.program(
        f"kafka-python {version}",
        lambda: python_program("protocol.compat.kafka_python.program", world.bootstrap, _PACKAGES[version]),
    )


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool:
    pyfuncitem.funcargs["interpreter"].check(f"{pyfuncitem.module.__name__}:{pyfuncitem.originalname}")
    return True
