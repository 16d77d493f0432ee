"""Reads a node's feature levels from its metrics."""

from harness.ottla import OttlaProcesses
from harness.waiting import until

FINALIZED, SUPPORTED = "ottla_feature_level_finalized", "ottla_feature_level_supported_max"
#: The lowest level at which this build serves. It migrates a cluster below it to the newest level.
OLDEST = 4


def gauge(cluster: OttlaProcesses, node: int, name: str) -> int:
    """Waits until the node reports a level, and returns it."""
    return int(until(name, 30, lambda: cluster.metric(node, name)))
