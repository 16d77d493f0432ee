"""Updates the results table in tests/faults/mutants/README.md, keeping the cells of mutants that did not run."""

from collections.abc import Mapping
from pathlib import Path

from faults.mutants.catalogue import MUTANTS

_HEADER = "| mutant | what it does wrong | caught in simulation | caught on real processes |"


def update(path: Path, simulated: Mapping[str, str], live: Mapping[str, str]) -> None:
    """Rewrites the table, which extends from its header to the next blank line."""
    text = path.read_text()
    before, found, rest = text.partition(_HEADER)
    if not found:
        raise ValueError(f"{path} has no table of mutants")
    old, _, after = rest.partition("\n\n")
    known = {cells[0]: cells[2:] for cells in map(_cells, old.splitlines()) if len(cells) == 4}
    lines = [_HEADER, "|---|---|---|---|"]
    for mutant in MUTANTS:
        was = known.get(mutant.name, ["", ""])
        cells = [simulated.get(mutant.name, was[0]), live.get(mutant.name, was[1]) if mutant.live else "–"]
        lines.append(f"| {' | '.join([mutant.name, mutant.what, *cells])} |")
    path.write_text(before + "\n".join(lines) + "\n\n" + after)


def _cells(line: str) -> list[str]:
    return [cell.strip() for cell in line.strip().strip("|").split("|")]
