"""`--progress=FILE` records the outcomes of tests, so that a failed or interrupted run can be resumed."""

from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("ottla").addoption(
        "--progress", type=Path, help="append outcomes to this file, and skip the modules that have passed in it"
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.progress:
        config.pluginmanager.register(_Progress(config))


class _Progress:
    def __init__(self, config: pytest.Config) -> None:
        self._path: Path = config.option.progress
        self._is_worker = hasattr(config, "workerinput")

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        lines = self._path.read_text().splitlines() if self._path.exists() else []
        outcomes = dict(line.rsplit(" ", 1) for line in lines)  # The last line of a test counts.
        # The tests of a module can share a cluster, so they are repeated together.
        unfinished = {item.path for item in items if outcomes.get(item.nodeid) != "passed"}
        config.hook.pytest_deselected(items=[item for item in items if item.path not in unfinished])
        items[:] = [item for item in items if item.path in unfinished]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not self._is_worker and (report.when == "call" or not report.passed):
            with self._path.open("a") as file:
                print(report.nodeid, report.outcome, file=file)
