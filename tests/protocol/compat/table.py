"""Generates `results.md` from test results on Ottla and Apache Kafka."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from protocol.compat.api_versions import NAMES, Range

#: The `Case.client` value for tests of unsupported features, which get their own table.
NOT_YET = "Not yet"

_HEAD = """\
# Results of the compatibility tests

`bash tests/python.sh -m protocol.compat.page` runs the tests of this folder and generates this page. Each row is a
test, run on three nodes of Ottla and of Apache Kafka. Only the bootstrap address differs. The manual lists the
[differences from Kafka](../../../docs/reference/compatibility.md#differences-from-kafka).

- *yes*: the test passed.
- *not yet*: the test needs an API that Ottla does not serve. The [last table](#apis) lists the served APIs.
- *not tried*: the test is specific to Ottla and is skipped on Kafka.
"""


@dataclass(frozen=True)
class Case:
    """One test's row in the compatibility table."""

    client: str
    #: The client component (producer, admin, ...) or tool under test.
    part: str
    claim: str
    #: How Ottla differs from Kafka here on purpose, and why.
    difference: str = ""


@dataclass
class Results:
    """The test outcomes and advertised API versions of one cluster."""

    #: Outcome by test: "passed", "failed" or "skipped".
    outcomes: dict[Case, str] = field(default_factory=dict)
    apis: dict[int, Range] = field(default_factory=dict)


def render(
    cases: Sequence[Case], ours: Results, theirs: Results, versions: Sequence[tuple[str, str]], before: str = ""
) -> str:
    """Renders the page. Tests that did not run keep their results from `before`, the previous page."""
    old = {line: cells for line, cells in _lines(before)}
    # Existing components keep their order on the page, and new ones are appended.
    order = {line[:2]: index for index, line in enumerate(old)}
    cases = sorted(cases, key=lambda case: order.get((case.client, case.part), len(old)))
    parts = [_HEAD, "## Clients and tools\n", _table(("client", "version"), versions)]
    for client in dict.fromkeys(case.client for case in cases if case.client != NOT_YET):
        rows = [
            (case.part, case.claim, *_words(case, ours, theirs, old)) for case in cases if case.client == client
        ]
        parts += [f"## {client}\n", _table(("component", "test", "Ottla", "Apache Kafka"), rows)]
    parts += ["## Not yet\n", "These features are not implemented. Tests check for a prompt, clear error.\n"]
    rejected = [(case.part, case.claim, case.difference) for case in cases if case.client == NOT_YET]
    parts.append(_table(("tool", "test", "reason"), rejected))
    parts += ["## APIs\n", "The API versions that brokers advertise to clients, beside the Kafka version above.\n"]
    columns = [_apis(results, before, n) for n, results in enumerate((ours, theirs))]
    keys = sorted({key for column in columns for key in column})
    apis = [(key, NAMES.get(key, "?"), *(column.get(key, "–") for column in columns)) for key in keys]
    parts.append(_table(("key", "API", "Ottla", "Apache Kafka"), apis))
    return "\n".join(parts)


def listed(page: str) -> list[tuple[str, str, str]]:
    """Returns the (client, part, claim) of every test row on the page."""
    return [line for line, _ in _lines(page)]


def _lines(page: str) -> Iterator[tuple[tuple[str, str, str], list[str]]]:
    """Yields each test row's (client, part, claim) and its remaining cells."""
    client = ""
    for line in page.splitlines():
        if line.startswith("## "):
            client = line[3:]
        cells = re.findall(r"(?<=\| )[^|]+(?= \|)", line)
        if len(cells) > 2 and client not in ("Clients and tools", "APIs") and cells[1] != "test":
            yield (client, cells[0], cells[1]), cells[2:]


def _words(
    case: Case, ours: Results, theirs: Results, old: Mapping[tuple[str, str, str], list[str]]
) -> tuple[str, str]:
    """Returns the text of a test's Ottla and Apache Kafka cells."""
    words = {"passed": "yes", "failed": "**no**", "skipped": "not yet"}
    note = f": {case.difference}" if case.difference else ""
    ran, peer = old.get((case.client, case.part, case.claim), ("not run", "not run"))
    if case in ours.outcomes:
        ran = words[ours.outcomes[case]] + note
    if case in theirs.outcomes:
        # A skip on Kafka means that the test is specific to Ottla, not that Kafka lacks a feature.
        peer = (words | {"skipped": "not tried"})[theirs.outcomes[case]]
    return ran, peer


def _apis(results: Results, before: str, column: int) -> dict[int, str]:
    """Returns the API version ranges from this run, or from the previous page if the run has none."""
    if results.apis:
        return {key: str(versions) for key, versions in results.apis.items()}
    rows = re.findall(r"^\| (\d+) \| \w+ \| (\S+) \| (\S+) \|$", before, re.MULTILINE)
    return {int(row[0]): row[1 + column] for row in rows if row[1 + column] != "–"}


def _table(head: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    lines = [f"| {' | '.join(head)} |", f"|{'|'.join('---' for _ in head)}|"]
    lines += [f"| {' | '.join(map(str, row))} |" for row in rows]
    return "\n".join(lines) + "\n"
