"""`docs/reference/compatibility.md`, written from what a run on both clusters found."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from compat.api_versions import NAMES, Range

#: The client of the cases about what is refused; they have a table of their own.
NOT_YET = "Not yet"

_HEAD = """\
# Compatibility

What was done with which client, on Ottla and on Apache Kafka. Written by

    bash tests/python.sh -m compat.page

which runs every line on three Ottla nodes and on three nodes of Apache Kafka. A line says *yes* where everything in
the case of that name in [tests/compat](../tests/compat) held, with nothing changed but the address of the cluster, and
*not yet* where the case needs an API that is not served (the last table says which are), *not tried* where it looks at
something that only Ottla has. The full test tier runs the cases on both; every tier checks that all are listed.

Stateful Kafka Streams, Connect, MirrorMaker 2 and quixstreams are tested as [examples](../tests/examples/README.md).
"""


@dataclass(frozen=True)
class Case:
    """The row of one test."""

    client: str
    #: Which part of the client, or which tool.
    part: str
    claim: str
    #: How Ottla differs from Kafka here on purpose, and why.
    difference: str = ""


@dataclass
class Results:
    """What one run found."""

    #: "passed", "failed" or "skipped".
    outcomes: dict[Case, str] = field(default_factory=dict)
    apis: dict[int, Range] = field(default_factory=dict)


def render(
    cases: Sequence[Case], ours: Results, theirs: Results, versions: Sequence[tuple[str, str]], before: str = ""
) -> str:
    """The page. What this run left out is as it was `before`."""
    old = {line: cells for line, cells in _lines(before)}
    # Parts keep their order on the page, and new ones follow them.
    order = {line[:2]: index for index, line in enumerate(old)}
    cases = sorted(cases, key=lambda case: order.get((case.client, case.part), len(old)))
    parts = [_HEAD, "## Clients and tools\n", _table(("client", "version"), versions)]
    for client in dict.fromkeys(case.client for case in cases if case.client != NOT_YET):
        rows = [
            (case.part, case.claim, *_words(case, ours, theirs, old)) for case in cases if case.client == client
        ]
        parts += [f"## {client}\n", _table(("part", "what", "Ottla", "Apache Kafka"), rows)]
    parts += ["## Not yet\n", "What is refused, clearly and at once; a case looks that it is.\n"]
    refused = [(case.part, case.claim, case.difference) for case in cases if case.client == NOT_YET]
    parts.append(_table(("tool", "what", "why"), refused))
    parts += ["## APIs\n", "Versions that the brokers tell clients.\n"]
    columns = [_apis(results, before, n) for n, results in enumerate((ours, theirs))]
    keys = sorted({key for column in columns for key in column})
    apis = [(key, NAMES.get(key, "?"), *(column.get(key, "–") for column in columns)) for key in keys]
    parts.append(_table(("key", "API", "Ottla", "Apache Kafka"), apis))
    return "\n".join(parts)


def listed(page: str) -> list[tuple[str, str, str]]:
    """(client, part, what) of every line about a case in the page."""
    return [line for line, _ in _lines(page)]


def _lines(page: str) -> Iterator[tuple[tuple[str, str, str], list[str]]]:
    """The same with the cells that follow."""
    client = ""
    for line in page.splitlines():
        if line.startswith("## "):
            client = line[3:]
        cells = re.findall(r"(?<=\| )[^|]+(?= \|)", line)
        if len(cells) > 2 and client not in ("Clients and tools", "APIs") and cells[1] != "what":
            yield (client, cells[0], cells[1]), cells[2:]


def _words(
    case: Case, ours: Results, theirs: Results, old: Mapping[tuple[str, str, str], list[str]]
) -> tuple[str, str]:
    """What stands in the columns of the two clusters."""
    words = {"passed": "yes", "failed": "**no**", "skipped": "not yet"}
    note = f": {case.difference}" if case.difference else ""
    ran, peer = old.get((case.client, case.part, case.claim), ("not run", "not run"))
    if case in ours.outcomes:
        ran = words[ours.outcomes[case]] + note
    if case in theirs.outcomes:
        # What Kafka has is not missing: the case looks at something of ours, or does not kill its nodes.
        peer = (words | {"skipped": "not tried"})[theirs.outcomes[case]]
    return ran, peer


def _apis(results: Results, before: str, column: int) -> dict[int, str]:
    """The ranges of this run, or those of the page."""
    if results.apis:
        return {key: str(versions) for key, versions in results.apis.items()}
    rows = re.findall(r"^\| (\d+) \| \w+ \| (\S+) \| (\S+) \|$", before, re.MULTILINE)
    return {int(row[0]): row[1 + column] for row in rows if row[1 + column] != "–"}


def _table(head: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    lines = [f"| {' | '.join(head)} |", f"|{'|'.join('---' for _ in head)}|"]
    lines += [f"| {' | '.join(map(str, row))} |" for row in rows]
    return "\n".join(lines) + "\n"
