"""Updates the marked tables of a Markdown page, such as docs/reference/benchmarks.md."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from bench.report import Table

#: Columns that judge a run. A page leaves them out, and also the ratios between systems, such as `ottla / kafka`.
_OMITTED = ("best to worst", "target", "limit", "hard limit")


def replace(path: Path, name: str, table: Table) -> None:
    """Replaces the table between the page's `<!-- name: begin -->` and `<!-- name: end -->` markers, or appends it."""
    begin = f"<!-- {name}: begin -->"
    end = f"<!-- {name}: end -->"
    text = path.read_text() if path.exists() else ""
    if begin not in text:
        text += f"\n{begin}{end}\n"
    commit = subprocess.check_output(["git", "rev-parse", "--short", "HEAD"], text=True).strip()
    # Omit local paths from the published command.
    command = re.sub(r" --(binary|page)[ =]\S+| --unshared", "", shlex.join(["bench", *sys.argv[1:]]))
    command = re.sub(r"--baseline[ =]\S+", "--baseline BINARY", command)
    shown = [index for index, column in enumerate(table.header) if column not in _OMITTED and " / " not in column]
    rows = (table.header, ["---"] * len(table.header), *table.rows)
    lines = [
        f"Commit {commit}, {table.method}, {_machine()}:", f"`just {command}`", "",
        *(f"| {' | '.join(row[index] for index in shown)} |" for row in rows),
    ]
    path.write_text("\n".join([text[: text.index(begin)] + begin, *lines, text[text.index(end) :]]))


def _machine() -> str:
    def value(path: str, key: str) -> str:
        lines = Path(path).read_text().splitlines()
        return next((line.partition(":")[2].strip() for line in lines if line.startswith(key)), "unknown")

    cores = Path("/proc/cpuinfo").read_text().count("processor\t")
    gib = int(value("/proc/meminfo", "MemTotal").split()[0]) / 2**20
    return f"{cores} cores ({value('/proc/cpuinfo', 'model name')}), {gib:.0f} GiB"
