"""The fixture and the marker `ottla`, which pytest finds through the package's entry point."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla import Cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(*options): options of `ottla chaos` for the fixture `ottla`")


@pytest.fixture
def ottla(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    """Three new Kafka-compatible brokers. Configure them as in `@pytest.mark.ottla("--topic", "orders")`."""
    options = []
    # The module's options come first, so that a test's own `--override` wins.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.kwargs:
            raise TypeError('the marker takes options of `ottla chaos`, as in ottla("--topic", "orders")')
        options += map(str, marker.args)
    if not any(option.partition("=")[0] == "--report" for option in options):
        options += ["--report", tmp_path / "ottla-chaos.html"]
    with Cluster(*options, directory=tmp_path) as cluster:
        yield cluster
