"""The fixture and the marker `ottla`, which pytest finds through the package's entry point."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ottla import Cluster

_CAVEAT = "ottla caveat"


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ottla(*options): options of `ottla chaos` for the fixture `ottla`")


@pytest.fixture
def ottla(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    """Three new Kafka-compatible brokers. Configure them as in `@pytest.mark.ottla("--topic", "orders")`."""
    options: list[str | Path] = []
    # The module's options come first, so that a test's own `--override` wins.
    for marker in reversed(list(request.node.iter_markers("ottla"))):
        if marker.kwargs:
            raise TypeError('the marker takes options of `ottla chaos`, as in ottla("--topic", "orders")')
        options += map(str, marker.args)
    if not any(str(option).partition("=")[0] == "--report" for option in options):
        options += ["--report", tmp_path / "ottla-chaos.html"]
    with Cluster(*options, directory=tmp_path) as cluster:
        yield cluster
        if verdict := cluster.last_verdict:
            # The test's report carries these properties, also from a worker of pytest-xdist.
            request.node.user_properties.extend((_CAVEAT, line) for line in verdict.caveats)


def pytest_terminal_summary(terminalreporter: "pytest.TerminalReporter") -> None:
    """Lists what the verdicts that passed have not checked, because pytest hides the output of a passing test."""
    tests_by_caveat: dict[str, list[str]] = {}
    for reports in terminalreporter.stats.values():
        for report in reports:
            if getattr(report, "when", None) == "teardown":
                for name, line in report.user_properties:
                    if name == _CAVEAT:
                        tests_by_caveat.setdefault(line, []).append(report.nodeid)
    if tests_by_caveat:
        terminalreporter.section("what the passing verdicts of ottla do not show")
    for line, tests in tests_by_caveat.items():
        terminalreporter.write_line(line)
        terminalreporter.write_line(f"    in {tests[0]}" + (f" and {len(tests) - 1} more" if tests[1:] else ""))
