"""Updates the marked tables of a Markdown page, such as docs/reference/benchmarks.md."""

import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path


def replace(
    path: Path, name: str, how: str, module: str, header: Sequence[str], rows: Sequence[Sequence[str]]
) -> None:
    """Replaces the table between the page's `<!-- name: begin -->` and `<!-- name: end -->` markers, or appends it."""
    marks = [f"<!-- {name}: {which} -->" for which in ("begin", "end")]
    text = path.read_text() if path.exists() else ""
    if marks[0] not in text:
        text += f"\n{marks[0]}{marks[1]}\n"
    before, after = text[: text.index(marks[0])], text[text.index(marks[1]) + len(marks[1]) :]
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], check=True, capture_output=True, text=True).stdout
    # Omit local paths from the published command.
    words = re.sub(r"--(binary|page)[ =]\S+ ?", "", " ".join(sys.argv[1:])).strip()
    words = re.sub(r"--baseline[ =]\S+", "--baseline BINARY", words)
    lines = [
        f"{datetime.now(UTC):%Y-%m-%d}, commit {commit.strip()}, {how}, {_machine()}. Command:",
        f"`KAFKA_HOME=… tests/python.sh -m {f'{module} {words}'.strip()}`", "",
        *(f"| {' | '.join(row)} |" for row in (header, ("---",) * len(header), *rows)),
    ]
    path.write_text(before + "\n".join([marks[0], *lines, marks[1]]) + after)


def compared(values: Mapping[str, float], systems: Sequence[str]) -> list[str]:
    """Returns the cells under `columns(systems)`: each system's value, then Ottla's divided by each of the others."""

    def number(value: float | None) -> str:
        return "–" if value is None else f"{value:,.{0 if value >= 100 else 1 if value >= 10 else 2}f}"

    ours, others = values.get("Ottla"), [values.get(system) for system in systems if system != "Ottla"]
    ratios = [None if ours is None or not theirs else ours / theirs for theirs in others]
    return [number(value) for value in (*map(values.get, systems), *ratios)]


def columns(systems: Sequence[str]) -> list[str]:
    """Returns the headings of a comparison."""
    return [*systems, *(f"Ottla / {system}" for system in systems if system != "Ottla")]


def _machine() -> str:
    def value(path: str, key: str) -> str:
        lines = Path(path).read_text().splitlines()
        return next((line.partition(":")[2].strip() for line in lines if line.startswith(key)), "unknown")

    cores = Path("/proc/cpuinfo").read_text().count("processor\t")
    gib = int(value("/proc/meminfo", "MemTotal").split()[0]) / 2**20
    return f"{cores} cores ({value('/proc/cpuinfo', 'model name')}), {gib:.0f} GiB"
