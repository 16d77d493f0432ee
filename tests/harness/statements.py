"""Checks the invariants of docs/reference/reliability.md on a live cluster with `ottla cluster debug-check`."""

import subprocess
from pathlib import Path

_PATIENCE, _LIMIT_S = "20s", 180.0


def broken(binary: Path, bootstrap: str, *names: str) -> list[str]:
    """Returns the invariants that are violated or could not be checked for the given topics."""
    chosen = [word for name in names for word in ("--topic", name)]
    command = [str(binary), "cluster", "debug-check", "-b", bootstrap, *chosen, "--patience", _PATIENCE]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=_LIMIT_S, check=False)
    if ended.returncode == 0:
        return []
    said = (ended.stdout + ended.stderr).strip().splitlines()
    return [f"debug-check: exit code {ended.returncode}: {said[:10]}"]
