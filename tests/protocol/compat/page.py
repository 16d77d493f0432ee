"""Runs the compatibility tests on Ottla and on Apache Kafka, and updates results.md.

Other arguments go to pytest: `-k NAME` or `--target=processes` updates some cells and keeps the others.
"""

import argparse
import sys
from collections.abc import Generator
from pathlib import Path

import pytest

from harness.kafka import kafka_home
from protocol.compat import table, versions

PAGE = Path(__file__).with_name("results.md")
#: The table heading for each test package. Other tests set theirs with the `row` marker.
_CLIENTS = {
    "aiokafka_client": "aiokafka", "by_hand": "Raw protocol requests", "kcat": "kcat",
    "librdkafka": "confluent-kafka (librdkafka)", "tools": "Kafka's command-line tools",
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="protocol.compat.page", description=__doc__)
    parser.add_argument("--check", action="store_true", help="run nothing; fail unless the page lists every test once")
    arguments, rest = parser.parse_known_args()
    if arguments.check:
        rest = ["--collect-only", "-qq", "--target=processes"]
    elif kafka_home() is None:
        parser.error("KAFKA_HOME is not set")
    found = _Recorder()
    suite = Path(__file__).parent
    selection = [str(suite), f"--ignore={suite}/test_page.py", "--long"]
    code = pytest.main([*selection, *rest, "--numprocesses=0"], plugins=[found])
    if code not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        return code
    if arguments.check:
        return _check(found.cases)
    cases, clients = list(dict.fromkeys(found.cases)), versions.of_clients(kafka_home())
    PAGE.write_text(table.render(cases, found.ottla, found.kafka, clients, PAGE.read_text()))
    return code


def _check(cases: list[table.Case]) -> int:
    tests, rows = [(case.client, case.part, case.claim) for case in cases], table.listed(PAGE.read_text())
    problems = [f"two tests have the same row: {test}" for test in tests if tests.count(test) > 1]
    problems += [f"test without a row: {test}" for test in tests if test not in rows]
    problems += [f"row without a test: {row}" for row in rows if row not in tests]
    if problems:
        print(*problems, f"update {PAGE.name}: bash tests/python.sh -m protocol.compat.page -k NAME", sep="\n")
    return 1 if problems else 0


class _Recorder:
    """A pytest plugin that records all tests, selected or not, and the outcomes of those that run."""

    def __init__(self) -> None:
        self.cases: list[table.Case] = []
        self.ottla, self.kafka = table.Results(), table.Results()

    def pytest_itemcollected(self, item: pytest.Function) -> None:
        self.cases.append(_case(item))

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Function) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        is_kafka = hasattr(item, "callspec") and item.callspec.params.get("target") == "kafka"
        results = self.kafka if is_kafka else self.ottla
        if report.when == "call" or not report.passed:
            results.outcomes[_case(item)] = report.outcome
        if report.when == "call" and report.passed and "world" in item.funcargs:
            results.apis = item.funcargs["world"].apis
        return report


def _case(item: pytest.Function) -> table.Case:
    part, claim = (name.removeprefix("test_").replace("_", " ") for name in (item.path.stem, item.originalname))
    cells = {"client": _CLIENTS.get(item.path.parent.name, "Other"), "part": part, "claim": claim}
    for marker in item.iter_markers("row"):
        cells |= marker.kwargs
    return table.Case(**cells)


if __name__ == "__main__":
    sys.exit(main())
