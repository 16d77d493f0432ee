"""A share group on one partition, and its members, as single requests."""

import base64
import uuid
from collections.abc import Mapping, Sequence
from typing import Any

from harness import topics
from harness.codec import Client, Message, errors
from harness.codes import Code
from harness.names import unique
from harness.protocol import brokers
from harness.protocol.brokers import GROUP, LIMIT_S
from harness.protocol.consumer_group import indexes
from harness.protocol.partition import Partition
from harness.waiting import until

#: Server properties that allow short locks and prompt assignments.
SETTINGS = brokers.SETTINGS | {
    "group.share.min.record.lock.duration.ms": "1000", "group.share.assignment.interval.ms": "0",
    "group.share.min.heartbeat.interval.ms": "200", "group.share.heartbeat.interval.ms": "200",
    "share.coordinator.state.topic.num.partitions": "3",
}
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
DEAD_LETTERS, COPY_RECORD = "errors.deadletterqueue.topic.name", "errors.deadletterqueue.copy.record.enable"
#: The config with which a topic agrees to serve as a dead-letter topic.
CONSENT = {"errors.deadletterqueue.group.enable": "true"}
_GROUP_RESOURCE = 32
_COORDINATOR_ERRORS = {14, 15, 16}
#: First offset, last offset, and the delivery count or the acknowledgement types.
Span = tuple[int, ...]


def alter_configs(client: Client, group: str, configs: Mapping[str, object]) -> set[int]:
    """Sets group configs and returns the errors."""
    entries = [{"Name": name, "Value": str(value)} for name, value in configs.items()]
    resource = {"ResourceType": _GROUP_RESOURCE, "ResourceName": group, "Configs": entries}
    return errors(client.call("IncrementalAlterConfigs", 1, Resources=[resource]))


def create_group(cluster: brokers.Brokers, configs: Mapping[str, object] | None = None, group: str = "") -> str:
    """Configures a group that starts at the earliest offset, and returns its id once all brokers know the configs."""
    group, configs = group or unique("queue"), {"share.auto.offset.reset": "earliest", **(configs or {})}
    clients = [Client(address) for address in cluster.addresses.values()]
    assert not alter_configs(clients[0], group, configs)
    resource = {"ResourceType": _GROUP_RESOURCE, "ResourceName": group, "ConfigurationKeys": list(configs)}

    def is_known(client: Client) -> bool:
        found = client.succeed("DescribeConfigs", 4, Resources=[resource])["Results"][0]["Configs"]
        return all(entry["Value"] == str(configs[entry["Name"]]) for entry in found)

    until("the group configs", LIMIT_S, lambda: all(map(is_known, clients)))
    return group


def dead_letter_topic(cluster: brokers.Brokers, config: Mapping[str, str] = CONSENT, name: str = "") -> Partition:
    """Creates a topic whose name has the prefix of dead-letter topics."""
    name = name or unique("dlq.jobs")
    topics.create(cluster.cluster.bootstrap, name, partitions=1, config=config)
    return Partition(cluster, topic=name)


class Queue:
    """A new share group on a partition, to which batches of the given `sizes` are appended."""

    def __init__(
        self, partition: Partition, *sizes: int, configs: Mapping[str, object] | None = None, group: str = ""
    ) -> None:
        self.partition, self.brokers = partition, partition.brokers
        self.group = create_group(self.brokers, configs, group)
        (topic,) = self.connect().succeed("Metadata", 12, Topics=[{"Name": partition.topic}])["Topics"]
        self.topic_id = topic["TopicId"]
        self.append(*sizes)

    def append(self, *sizes: int) -> None:
        for size in sizes:
            self.partition.append(*(f"k{number}=v" for number in range(size)))

    def connect(self, node: int = 0) -> Client:
        """Connects to `node`, by default to the partition leader."""
        return Client(self.brokers.addresses[node or self.partition.leader()])

    def call(self, api: str, version: int, **fields: Any) -> Message:
        """Calls the group coordinator, and follows it if it moves."""

        def attempt() -> Message | None:
            try:
                response = self.connect(self.brokers.coordinator(self.group, GROUP)).call(api, version, **fields)
            except ConnectionError:
                return None
            return None if errors(response) & _COORDINATOR_ERRORS else response

        return until(f"a response to {api}", LIMIT_S, attempt)

    def progress(self) -> tuple[int, int]:
        """Returns the start offset and the lag."""
        group = {"GroupId": self.group, "Topics": [{"TopicName": self.partition.topic, "Partitions": [0]}]}
        response = self.call("DescribeShareGroupOffsets", 1, Groups=[group])
        assert not errors(response), response
        (row,) = response["Groups"][0]["Topics"][0]["Partitions"]
        return row["StartOffset"], row["Lag"]

    def reset(self, offset: int) -> set[int]:
        topic = {"TopicName": self.partition.topic, "Partitions": [{"StartOffset": offset}]}
        return errors(self.call("AlterShareGroupOffsets", 0, GroupId=self.group, Topics=[topic]))

    def delete_offsets(self) -> set[int]:
        topic = {"TopicName": self.partition.topic}
        return errors(self.call("DeleteShareGroupOffsets", 0, GroupId=self.group, Topics=[topic]))

    def delete(self) -> set[int]:
        return errors(self.call("DeleteGroups", 2, GroupsNames=[self.group]))


class Member:
    """A member that has been assigned the partition. Its first fetch opens its share session."""

    def __init__(self, queue: Queue, version: int = 2) -> None:
        self.queue, self.version, self.client, self.epoch = queue, version, queue.connect(), 0
        self._ids = {"GroupId": queue.group, "MemberId": base64.b64encode(uuid.uuid4().bytes).decode()[:22]}
        self._member_epoch = 0
        self.await_partition(0)

    def await_partition(self, index: int) -> None:
        """Sends heartbeats until one assigns this partition of the topic."""
        until(f"partition {index}", LIMIT_S, lambda: index in self._heartbeat())

    def leave(self) -> None:
        """Leaves the group without closing the share session."""
        self._member_epoch = -1
        self._heartbeat()

    def send(self, api: str, acks: Sequence[Span] = (), **fields: Any) -> Message:
        """Sends the next request of the session."""
        batches = [{"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": kind} for first, last, *kind in acks]
        topic = {"TopicId": self.queue.topic_id, "Partitions": [{"AcknowledgementBatches": batches}]}
        defaults = {"ShareSessionEpoch": self.epoch, "Topics": [topic] if acks or not self.epoch else []}
        if api == "ShareFetch":
            defaults |= {"MaxWaitMs": 100, "MinBytes": 1, "MaxBytes": 1 << 20, "MaxRecords": 500, "BatchSize": 500}
        response = self.client.call(api, self.version, **self._ids | defaults | fields)
        self.epoch += not response["ErrorCode"]
        return response

    def poll(self, *acks: Span, **fields: Any) -> list[Span]:
        """Sends one ShareFetch, which must succeed, and returns the acquired ranges."""
        response = self.send("ShareFetch", acks, **fields)
        assert not errors(response), response
        rows = [row for topic in response["Responses"] for row in topic["Partitions"]]
        self.records = b"".join(row["Records"] for row in rows)
        return [tuple(span.values()) for row in rows for span in row["AcquiredRecords"]]

    def take(self, **fields: Any) -> list[Span]:
        """Polls until records arrive. The limit is below the default lock duration."""
        return until("records", 10, lambda: self.poll(**fields) or None)

    def acknowledge(self, *acks: Span, **fields: Any) -> Code:
        """Sends ShareAcknowledge and returns its error."""
        (error,) = errors(self.send("ShareAcknowledge", acks, **fields)) or {0}
        return Code(error)

    def _heartbeat(self) -> list[int]:
        response = self.queue.call(
            "ShareGroupHeartbeat", 1, MemberEpoch=self._member_epoch, RackId=None,
            SubscribedTopicNames=[self.queue.partition.topic], **self._ids,
        )
        assert not errors(response), response
        self._member_epoch = response["MemberEpoch"]
        return indexes(response["Assignment"]["TopicPartitions"]) if response["Assignment"] else []
