"""Checks the invariants of docs/reference/guarantees.md on a live cluster with `ottla cluster debug-check`."""

from harness.cluster import Cluster

_SETTLE_TIME, _LIMIT_S = "20s", 180.0


def violated_invariants(cluster: Cluster, *names: str) -> list[str]:
    """Returns the invariants that are violated or could not be checked for the given topics."""
    chosen = [word for name in names for word in ("--topic", name)]
    result = cluster.cli.with_limit(_LIMIT_S).attempt("cluster debug-check", *chosen, "--patience", _SETTLE_TIME)
    if result.code == 0:
        return []
    output = result.all.strip().splitlines()
    return [f"debug-check: exit code {result.code}: {output[:10]}"]
