"""Writes results into the tables of docs/reference/client-matrix.md, whose cells read `Ottla / Kafka`."""

import fcntl
from collections.abc import Sequence
from pathlib import Path

from faults.clients.cells import Cell
from faults.clients.events import Role

_PAGE = Path(__file__).parents[3] / "docs/reference/client-matrix.md"
_TARGETS = ("processes", "kafka")


def update(fault: str, target: str, cells: Sequence[Cell]) -> None:
    """Replaces the target's half of each cell in the fault's table."""
    with _PAGE.open("r+") as page:
        fcntl.flock(page, fcntl.LOCK_EX)
        lines = page.read().splitlines()
        section = range(lines.index(f"### {fault}"), len(lines))
        for cell in cells:
            row = next(index for index in section if lines[index].startswith(f"| {cell.client.library.title} |"))
            title, *texts = (text.strip() for text in lines[row].strip("|").split("|"))
            columns = dict(zip(Role, texts, strict=True))
            halves = (columns[cell.client.role] or "– / –").split(" / ")
            halves[_TARGETS.index(target)] = str(cell)
            columns[cell.client.role] = " / ".join(halves)
            lines[row] = f"| {title} | {' | '.join(columns.values())} |"
        page.seek(0)
        page.truncate()
        page.write("\n".join(lines) + "\n")
