"""Routes single requests to partition leaders and coordinators, and retries while those move."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from confluent_kafka.admin import NewTopic

from harness import raw, topics
from harness.codec import Message, errors
from harness.codes import Code
from harness.local import LocalCluster
from harness.names import unique
from harness.waiting import LimitExceeded, until

LIMIT_S = 60
#: Key types of FindCoordinator.
GROUP, TRANSACTION = 0, 1
#: Server properties that make periodic work prompt and keep the internal topics small.
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "3",
    "offsets.retention.check.interval.ms": "1000", "transaction.state.log.num.partitions": "3",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200", "log.cleaner.backoff.ms": "100",
    "log.retention.check.interval.ms": "1000",
}
_RETRIABLE = frozenset({
    Code.LEADER_NOT_AVAILABLE, Code.NOT_LEADER_OR_FOLLOWER, Code.REQUEST_TIMED_OUT, Code.COORDINATOR_LOAD_IN_PROGRESS,
    Code.COORDINATOR_NOT_AVAILABLE, Code.NOT_COORDINATOR, Code.NOT_ENOUGH_REPLICAS, Code.CONCURRENT_TRANSACTIONS,
    Code.OFFSET_NOT_AVAILABLE,
})


class Brokers:
    """The brokers of a cluster."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster, self.admin = cluster, topics.admin(cluster.bootstrap)
        self.addresses = {node: cluster.address(node) for node in cluster.broker_ids}
        #: The error codes that caused a retry.
        self.retried: set[int] = set()

    def send(self, node: int, api: str, version: int, **values: Any) -> Message:
        """Sends a request once, on a new connection."""
        return raw.call(self.addresses[node], api, version, 30, **values)

    def call(self, route: Callable[[], int], api: str, version: int, **values: Any) -> Message:
        """Sends a request to the broker that `route` returns, until the response has no retriable error."""
        last: object = None

        def attempt() -> Message | None:
            nonlocal last
            try:
                last = response = self.send(route(), api, version, **values)
            except ConnectionError as error:
                last = error
                return None
            retriable = _RETRIABLE.intersection(errors(response))
            self.retried |= retriable
            return None if retriable else response

        try:
            return until(f"a response to {api} v{version}", LIMIT_S, attempt)
        except LimitExceeded as error:
            raise LimitExceeded(f"{error}; last result: {last}") from None

    def coordinator(self, key: str, key_type: int) -> int:
        """Returns the coordinator of a group or transactional id."""
        nodes = list(self.addresses)

        def next_node() -> int:
            nodes.append(nodes.pop(0))
            return nodes[-1]

        response = self.call(next_node, "FindCoordinator", 1, Key=key, KeyType=key_type)
        assert response["ErrorCode"] == Code.NONE, response
        return response["NodeId"]

    def key_on(self, node: int, key_type: int) -> str:
        """Returns a new group or transactional id whose coordinator is `node`."""
        return until(f"a key on {node}", LIMIT_S, lambda: self.coordinator(k := unique("key"), key_type) == node and k)

    def create_topic(self, replicas: Sequence[int], config: Mapping[str, str]) -> str:
        """Creates a topic with one partition, and returns its name when all brokers know it."""
        name = unique("topic")
        request = NewTopic(name, 1, replica_assignment=[list(replicas)], config=dict(config))
        self.admin.create_topics([request])[name].result(LIMIT_S)
        until(f"the topic {name}", LIMIT_S, lambda: all(raw.describe([a], name) for a in self.addresses.values()))
        return name
