"""Checks the invariants of docs/reference/reliability.md on a live cluster with `ottla cluster debug-check`."""

import subprocess
from pathlib import Path

_SETTLE_TIME, _LIMIT_S = "20s", 180.0


def violated_invariants(binary: Path, bootstrap: str, *names: str) -> list[str]:
    """Returns the invariants that are violated or could not be checked for the given topics."""
    chosen = [word for name in names for word in ("--topic", name)]
    command = [str(binary), "cluster", "debug-check", "-b", bootstrap, *chosen, "--patience", _SETTLE_TIME]
    result = subprocess.run(command, capture_output=True, text=True, timeout=_LIMIT_S, check=False)
    if result.returncode == 0:
        return []
    output = (result.stdout + result.stderr).strip().splitlines()
    return [f"debug-check: exit code {result.returncode}: {output[:10]}"]
