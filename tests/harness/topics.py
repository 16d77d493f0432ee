"""Creates topics and reads their leaders and ISRs through an admin client."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from confluent_kafka import KafkaException
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewTopic,
    ResourceType,
    TopicMetadata,
)

from harness.cluster import Cluster
from harness.waiting import until

#: Short reconnect backoffs, so that tests measure the cluster's recovery time and not the client's.
#: Programs with a secured cluster add their credentials.
CLIENT: dict[str, int | str] = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 100}


@dataclass(frozen=True)
class Partition:
    """A partition's leader, replicas and ISR from a Metadata response."""

    leader: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]

    def is_in_sync(self) -> bool:
        """Returns whether the partition has a leader, and every replica is in its ISR."""
        return self.leader >= 0 and len(self.isr) == len(self.replicas)


def admin(bootstrap: str) -> AdminClient:
    """Creates an admin client that does not log connection failures."""
    return AdminClient({"bootstrap.servers": bootstrap, "log_level": 2, **CLIENT})


def create(
    bootstrap: str, topic: str, partitions: int = 12, config: Mapping[str, str] | None = None, limit_s: float = 30,
    replicas: int = 3,
) -> None:
    """Creates a topic, by default with min.insync.replicas=2, and waits for all partition leaders."""
    settings = {"min.insync.replicas": "2", **(config or {})}
    client = admin(bootstrap)
    request = NewTopic(topic, partitions, replicas, config=settings)
    client.create_topics([request], operation_timeout=limit_s)[topic].result(limit_s)
    until(f"leaders of {topic}", limit_s, lambda: _all_led(client, topic, partitions))


def assign(
    bootstrap: str, topic: str, replicas: Sequence[Sequence[int]], config: Mapping[str, str] | None = None
) -> None:
    """Creates a topic with these replicas for each partition. Unlike `create`, it adds no config and does not wait."""
    client = admin(bootstrap)
    request = NewTopic(topic, len(replicas), replica_assignment=list(map(list, replicas)), config=dict(config or {}))
    client.create_topics([request])[topic].result(30)


def configure(bootstrap: str, topic: str, changes: Mapping[str, str], limit_s: float = 60) -> None:
    """Sets configs of a topic and keeps its others."""
    entries = [ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in changes.items()]
    client, resource = admin(bootstrap), ConfigResource(ResourceType.TOPIC, topic, incremental_configs=entries)
    client.incremental_alter_configs([resource])[resource].result(limit_s)


def describe(client: AdminClient, topic: str) -> dict[int, Partition] | None:
    """Returns the topic's partitions by index, or None if the topic is unknown or the request fails."""
    # Request all topics, because requesting one by name may auto-create it.
    return (describe_all(client) or {}).get(topic)


def describe_all(client: AdminClient) -> dict[str, dict[int, Partition]] | None:
    """Returns the partitions of every topic, or None if the request fails."""
    try:
        found = client.list_topics(timeout=2).topics
    except KafkaException:
        return None
    return {name: _partitions(topic) for name, topic in found.items() if topic.error is None}


def wait_in_sync(cluster: Cluster, topic: str) -> dict[int, Partition]:
    """Waits until every replica of every partition is in its ISR."""
    client = admin(cluster.bootstrap)

    def in_sync() -> dict[int, Partition] | None:
        found = describe(client, topic)
        good = found and all(map(Partition.is_in_sync, found.values()))
        return found if good else None

    return until(f"every replica of {topic} in sync", cluster.heal_limit_s, in_sync, poll_s=0.1)


def _all_led(client: AdminClient, topic: str, partitions: int) -> bool:
    found = describe(client, topic)
    return found is not None and len(found) == partitions and all(p.leader >= 0 for p in found.values())


def _partitions(topic: TopicMetadata) -> dict[int, Partition]:
    return {
        number: Partition(p.leader, tuple(p.replicas), tuple(sorted(p.isrs))) for number, p in topic.partitions.items()
    }
