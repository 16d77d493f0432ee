"""The `server` fixture."""

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from protocol.listeners.server import Server, Start


@pytest.fixture
def server(binary: Path, workspace: Path) -> Iterator[Start]:
    """`server(name, settings)` starts a node that ends with the test. The same name reuses a data directory."""
    started: list[Server] = []

    def start(name: str, settings: str) -> Server:
        started.append(Server(binary, workspace / name, settings, workspace / f"{len(started)}-{name}.log"))
        return started[-1]

    yield start
    for node in started:
        node.stop(signal.SIGKILL)
        print(f"---- {node.data.name}\n{node.log[-3000:]}")
