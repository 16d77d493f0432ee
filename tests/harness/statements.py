"""What can be asked of a live cluster, by the ids of docs/reference/reliability.md: `ottla cluster debug-check`."""

import subprocess
from pathlib import Path

_PATIENCE, _LIMIT_S = "20s", 180.0


def broken(binary: Path, bootstrap: str, *names: str) -> list[str]:
    """The statements about these topics that do not hold, or could not be checked."""
    chosen = [word for name in names for word in ("--topic", name)]
    command = [str(binary), "cluster", "debug-check", "-b", bootstrap, *chosen, "--patience", _PATIENCE]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=_LIMIT_S, check=False)
    if ended.returncode == 0:
        return []
    said = (ended.stdout + ended.stderr).strip().splitlines()
    return [f"debug-check: exit code {ended.returncode}: {said[:10]}"]
