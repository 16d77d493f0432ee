"""Single requests to a chosen node, for tests that must bypass a client's routing and retries."""

from collections.abc import Iterable, Mapping
from typing import Any

from harness import requests
from harness.codec import Address, Client, Message, header
from harness.codes import Code
from harness.topics import Partition


def call(address: Address, api: str, version: int, limit_s: float = 10, **fields: Any) -> Message:
    """Sends a request on a new connection. Raises ConnectionError if the broker closes it."""
    with Client(address, limit_s=limit_s) as client:
        return client.call(api, version, **fields)


def try_call(address: Address, api: str, version: int, limit_s: float = 2, **fields: Any) -> Message | None:
    """Like `call`, but returns None if the node is unreachable for a second, is silent or closes the connection."""
    try:
        with Client(address, limit_s=1) as client:
            client.send(api, version, **fields)
            return client.receive(limit_s)
    except OSError:
        return None


def exchange(address: Address, key: int, version: int, body: bytes, limit_s: float = 10) -> bytes:
    """Sends any bytes as a request's body. Returns the response's body, which is empty if the connection closes."""
    with Client(address, limit_s=limit_s) as client:
        return client.exchange(header(key, version) + body)[4:]


def produce(address: Address, topic: str, batches: Mapping[int, bytes | None], **fields: Any) -> dict[int, tuple]:
    """Sends Produce and returns the error code and base offset by partition."""
    return requests.produced(call(address, "Produce", 7, **requests.produce_batches(topic, batches, **fields)))


def end_offset(address: Address, topic: str, partition: int) -> tuple[int, int]:
    """Sends ListOffsets and returns the error code and the latest offset."""
    return requests.listed_offset(call(address, "ListOffsets", 2, **requests.list_offsets(topic, partition)))


def coordinator(address: Address, group: str, limit_s: float = 2) -> int | None:
    """Returns the group's coordinator, or None if this node does not name one."""
    response = try_call(address, "FindCoordinator", 1, limit_s, Key=group)
    return response["NodeId"] if response and not response["ErrorCode"] else None


def described(response: Message) -> dict[int, Partition]:
    """Returns the partitions of a Metadata response with one topic."""
    return {
        row["PartitionIndex"]: Partition(row["LeaderId"], tuple(row["ReplicaNodes"]), tuple(sorted(row["IsrNodes"])))
        for row in requests.partition_rows(response)
    }


def describe(addresses: Iterable[Address], topic: str) -> dict[int, Partition]:
    """Returns the topic's partitions from the first node that responds, or an empty dict if none does."""
    responses = (try_call(address, "Metadata", 4, **requests.metadata(topic)) for address in addresses)
    return next(map(described, filter(None, responses)), {})


def create(address: Address, topic: str, partitions: int, limit_s: float) -> str | None:
    """Creates a topic through one node. Returns None if the topic now exists, otherwise the error message."""
    code, message = change_topic(address, topic, limit_s, create_partitions=partitions)
    return None if code in (Code.NONE, Code.TOPIC_ALREADY_EXISTS) else message


def change_topic(
    address: Address, topic: str, limit_s: float, create_partitions: int | None = None
) -> tuple[int | None, str]:
    """Sends one CreateTopics request with replication factor 3, or DeleteTopics if `create_partitions` is None.

    Returns the error code (None if there was no response) and a message.
    """
    limit_ms = int(limit_s * 1000)
    if create_partitions is None:
        api, version, fields = "DeleteTopics", 1, dict(TopicNames=[topic], TimeoutMs=limit_ms)
    else:
        api, version = "CreateTopics", 4
        fields = requests.create_topic(topic, create_partitions, 3) | dict(timeoutMs=limit_ms)
    response = try_call(address, api, version, limit_s + 1, **fields)
    if response is None:
        return None, "no response"
    (row,) = response.get("Topics") or response["Responses"]
    return row["ErrorCode"], f"error {row['ErrorCode']}: {row.get('ErrorMessage') or ''}"
