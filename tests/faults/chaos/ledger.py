"""Appends one summary row per chaos run to a Markdown table."""

import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

from faults.chaos import report
from faults.chaos.episode import Outcome


def append(path: Path, outcomes: Sequence[Outcome]) -> None:
    """Appends a row to the table at the end of the file."""
    seeds = [outcome.settings.seed for outcome in outcomes]
    kinds = report.fault_stats(outcomes)
    bad = [f"{outcome.settings.seed} {outcome.word}" for outcome in outcomes if not outcome.is_good]
    cells = (
        time.strftime("%Y-%m-%d", time.gmtime()), _commit(), outcomes[0].rig.partition(",")[0],
        f"{seeds[0]}–{seeds[-1]}" if len(seeds) > 1 else str(seeds[0]),
        f"{sum(outcome.seconds for outcome in outcomes) / 60:.0f}",
        f"{sum(kind.times for kind in kinds)} of {len(kinds)} kinds", f"{report.operations(outcomes):,}",
        ", ".join(bad) or "valid",
    )
    with path.open("a") as file:
        file.write(f"| {' | '.join(cells)} |\n")


def _commit() -> str:
    """Returns the short commit hash, with `-dirty` if the server sources have uncommitted changes."""
    def git(*words: str) -> str:
        return subprocess.run(["git", *words], capture_output=True, text=True, check=False).stdout.strip()

    changed = git("status", "--porcelain", "--", "crates", "proto", "Cargo.toml", "Cargo.lock")
    return (git("rev-parse", "--short", "HEAD") or "?") + ("-dirty" if changed else "")
