"""Three brokers in three racks."""

from collections.abc import Mapping, Sequence

from harness import http
from harness.codec import Client
from harness.ottla import OttlaProcesses

RACKS = {node: {"broker.rack": rack} for node, rack in enumerate("abc", 1)}


def metric(cluster: OttlaProcesses, node: int, name: str) -> float:
    """Returns the value of a metric without labels."""
    _, page = http.get(cluster.nodes[node].http, "/metrics", 30)
    (line,) = (line for line in page.splitlines() if line.startswith(f"{name} "))
    return float(line.split()[1])


def reassign(cluster: OttlaProcesses, replicas: Mapping[int, Sequence[int]]) -> None:
    """Starts to move partitions of topic `t`."""
    rows = [dict(PartitionIndex=index, Replicas=list(nodes)) for index, nodes in replicas.items()]
    with Client(cluster.address(1)) as client:
        client.succeed("AlterPartitionReassignments", 0, TimeoutMs=30_000, Topics=[dict(Name="t", Partitions=rows)])
