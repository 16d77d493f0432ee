"""Finds the demoted brokers of a cluster, and ends demotions without waiting for the required healthy period."""

from harness import topics
from harness.local import LocalCluster
from harness.waiting import until

_LOGGED = "demoting a broker or a disk"


def logged(cluster: LocalCluster) -> list[str]:
    """Returns the log lines in which an active controller has proposed a demotion."""
    texts = (cluster.log(node) for node in cluster.node_ids)
    return [line for text in texts for line in text.splitlines() if _LOGGED in line]


def reinstate(cluster: LocalCluster, topic: str) -> None:
    """Restarts the brokers that an ISR of `topic` lacks, which ends their demotions, and waits for full ISRs."""
    client = topics.admin(cluster.bootstrap)
    found = until(f"a description of {topic}", 20, lambda: topics.describe(client, topic))
    for node in {node for partition in found.values() for node in partition.replicas if node not in partition.isr}:
        cluster.kill(node)
        cluster.restart(node)
    topics.wait_in_sync(cluster, topic)
