"""One sequence of requests to both Ottla and Kafka, with its own topic and group names."""

import random
import re
import select
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

from harness import requests
from harness.batches import batch_of
from harness.codec import Address, Client, Message, errors
from harness.waiting import until
from protocol.differential.compare import Comparison, Difference, Pair

TIMESTAMP = 1_760_000_000_000
#: Clients retry after these error codes: the coordinator is loading, or is still ending a transaction.
_RETRIED = {14, 15, 51}
_READS = ("Describe", "List", "Metadata", "OffsetFetch", "OffsetFor", "Find", "ApiVersions", "Fetch")
_METADATA_WRITES = ("Topics", "Configs", "Acls", "Quotas", "Credentials", "CreatePartitions", "StreamsGroupHeartbeat")
_NAMES = ("Name", "GroupId", "TransactionalId", "ResourceName", "Topic")


class Diverged(Exception):
    """The systems may no longer have the same state. `args` has the differences that are not allowed, if any."""


@dataclass
class Systems:
    """The two nodes, and counts of what was sent to them."""

    addresses: tuple[Address, Address]
    #: Stops both nodes cleanly, and starts them again.
    restart_nodes: Callable[[], None]
    sent: Counter[tuple[str, int]] = field(default_factory=Counter)
    allowed: Counter[int] = field(default_factory=Counter)

    def __post_init__(self) -> None:
        self.clients = self.connect()
        ottla, kafka = (client.served() for client in self.clients)
        self.versions = {api: [it for it in ottla[api] if it in kafka[api]] for api in ottla if api in kafka}

    def connect(self) -> list[Client]:
        return [Client(address) for address in self.addresses]

    def restart(self) -> None:
        self.restart_nodes()
        self.clients = self.connect()

    def await_metadata(self) -> None:
        """Waits until Kafka's broker has applied all metadata changes, by making one more and waiting to see it."""
        kafka, value = self.clients[1], float(time.monotonic_ns() // 1000 % 10**9 + 10**9)
        entity = dict(EntityType="client-id", MatchType=0, Match="barrier")
        for step in (0, 1):
            change = requests.set_quota({"client-id": "barrier"}, "producer_byte_rate", value + step)
            kafka.succeed("AlterClientQuotas", 1, **change)
            shown = str(value + step)
            until(
                "Kafka's metadata",
                30,
                lambda: shown in str(kafka.call("DescribeClientQuotas", 1, Components=[entity])),
                0.001,
            )


class Episode(random.Random):
    """The seed decides all requests. With `pause_s`, the systems get that long to finish their work after each."""

    def __new__(cls, *_: Any) -> "Episode":
        return super().__new__(cls)

    def __init__(self, systems: Systems, seed: int, prefix: str, pause_s: float) -> None:
        super().__init__(seed)
        self.systems, self.prefix, self.pause_s = systems, prefix, pause_s
        self.history: list[str] = []
        self.topic_ids: dict[str, Pair] = {}
        self._comparison = Comparison()
        self._waiting: list[tuple[list[Client], str, int, Message, Callable[[Message], object]]] = []

    def one(self, *values: Any) -> Any:
        """Returns the first value in four of five calls, and otherwise any of the others."""
        return values[0] if self.random() < 0.8 else self.choice(values[1:])

    def some(self, values: Sequence[Any], most: int = 2) -> list[Any]:
        return self.sample(values, self.randint(1, min(most, len(values))))

    def flip(self) -> bool:
        return self.random() < 0.5

    def names(self, *suffixes: str) -> list[str]:
        return [self.prefix + suffix for suffix in suffixes]

    def topic_id(self, name: str) -> Pair | bytes:
        return self.topic_ids.get(name, b"no such topic id")

    def version(self, api: str, low: int = 0, high: int = 99) -> int:
        return self.choice([it for it in self.systems.versions[api] if low <= it <= high])

    def repeat(self, steps: Sequence[Callable[[], object]], count: int = 60) -> None:
        for _ in range(count):
            self.choice(steps)()

    def create_topic(self, name: str, partitions: int = 2) -> None:
        (row,) = self.call("CreateTopics", 7, **requests.create_topic(name, partitions))["Topics"]
        self.topic_ids[name] = row["TopicId"]

    def produce(self, topic: str, partition: int, count: int, version: int | None = None, **header: Any) -> Message:
        """Produces one batch. `header` has fields of `Batch`, and `TransactionalId`."""
        transactional_id = header.pop("TransactionalId", None)
        batches = [batch_of([b"value"] * count, timestamp=TIMESTAMP, **_side(header, at)).encode() for at in (0, 1)]
        fields = requests.produce_batches(topic, {partition: Pair(*batches)}, self.topic_id(topic))
        return self.call(
            "Produce", version or self.version("Produce", 3), **fields | {"TransactionalId": transactional_id}
        )

    def call(self, api: str, version: int | None = None, **fields: Any) -> Message:
        """Sends a request to both systems, by default in any version, and returns their merged response."""
        version = self.version(api) if version is None else version
        self.systems.sent[api, version] += 1
        responses = [self.ask(side, api, version, **fields) for side in (0, 1)]
        is_read = api.startswith(_READS) or api.endswith("Describe")
        if not is_read and api.endswith(_METADATA_WRITES):
            self.systems.await_metadata()
        merged = self._compare(api, version, fields, responses, is_read)
        self._collect()
        return merged

    def ask(self, side: int, api: str, version: int, **fields: Any) -> Message:
        """Sends a request to one system, and compares nothing."""
        deadline = time.monotonic() + 5
        while True:
            try:
                response = self.systems.clients[side].call(api, version, **_side(fields, side))
            except ConnectionError:
                self.systems.clients[side] = Client(self.systems.addresses[side])
                return {"ErrorCode": "closed"}
            if not errors(response) & _RETRIED or time.monotonic() > deadline:
                return self._own(response) if api.startswith(("List", "DescribeLogDirs", "Metadata")) else response
            time.sleep(0.005)

    def start(self, api: str, then: Callable[[Message], object], version: int, **fields: Any) -> None:
        """Sends a request that may wait for later ones. `then` gets the merged response."""
        self.systems.sent[api, version] += 1
        clients = self.systems.connect()
        for side, client in enumerate(clients):
            client.send(api, version, **_side(fields, side))
        self.history.append(f"{api} v{version} {fields} ...")
        self._waiting.append((clients, api, version, fields, then))
        select.select([it.socket for it in clients], [], [], 0.03 + self.pause_s)
        self._collect()

    def close(self) -> None:
        for clients, *_ in self._waiting:
            for client in clients:
                client.close()
        for side in (0, 1):
            topics = [row["Name"] for row in self.ask(side, "Metadata", 1, Topics=None)["Topics"]]
            self.ask(side, "DeleteTopics", 5, TopicNames=topics, TimeoutMs=10_000)

    def _collect(self) -> None:
        """Compares the responses to started requests. If one system has responded, the other must too."""
        time.sleep(self.pause_s or 0.003 * bool(self._waiting))
        for waiting in list(self._waiting):
            clients, api, version, fields, then = waiting
            if select.select([it.socket for it in clients], [], [], 0)[0]:
                self._waiting.remove(waiting)
                responses = [_receive(client) for client in clients]
                then(self._compare(api, version, fields, responses, False))

    def _compare(self, api: str, version: int, fields: Message, responses: list[Message], is_read: bool) -> Message:
        self.history.append(f"{api} v{version} {fields} -> {sorted(errors(responses[1]), key=str)}")
        merged, found = self._comparison.merge(*responses)
        if any(it.get("ErrorCode") in ("closed", "waiting") for it in responses) and found:
            found = [("ErrorCode", *(next(iter(errors(it)), 0) for it in responses))]
        differences = [Difference(api, version, *it, str(fields)) for it in found]
        if unlisted := [it for it in differences if it.row() is None]:
            self.history += [f"  Ottla: {responses[0]}", f"  Kafka: {responses[1]}"]
            raise Diverged(*unlisted)
        self.systems.allowed.update({it.row() for it in differences})
        is_refused = all(errors(it) for it in responses) and len(differences) == 1
        if not is_read and not is_refused and any(re.search("ErrorCode|Acquired", it.field) for it in differences):
            raise Diverged
        return merged

    def _own(self, message: Any) -> Any:
        """Removes from a listing what other episodes have left, and the internal topics."""
        if isinstance(message, dict):
            return {key: self._own(value) for key, value in message.items()}
        if not isinstance(message, list):
            return message
        names = (
            next((row[key] for key in _NAMES if key in row), "") if isinstance(row, dict) else "" for row in message
        )
        is_foreign = [(name or "").startswith(("e-", "__")) and not name.startswith(self.prefix) for name in names]
        return [self._own(row) for row, foreign in zip(message, is_foreign, strict=True) if not foreign]


def _receive(client: Client) -> Message:
    with client:
        try:
            return client.receive(2)
        except TimeoutError:
            return {"ErrorCode": "waiting"}
        except ConnectionError:
            return {"ErrorCode": "closed"}


def _side(value: Any, side: int) -> Any:
    """Replaces each `Pair` by one system's value."""
    if isinstance(value, Pair):
        return value[side]
    if isinstance(value, dict):
        return {key: _side(inner, side) for key, inner in value.items()}
    return [_side(inner, side) for inner in value] if isinstance(value, list) else value
