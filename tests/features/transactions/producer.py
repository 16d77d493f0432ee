"""A transactional producer whose requests a test can send in any order, repeat or delay."""

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any, Self

from features.transactions import protocol
from features.transactions.brokers import LIMIT_S, TRANSACTION, Brokers, only_partition, unique
from features.transactions.partition import GroupOffset, Partition, batch
from features.transactions.protocol import V2, Code, Versions
from harness.waiting import until
from protocol.contract.codec import Api, Record


@dataclass
class Producer:
    """Methods named after a request return its error code. The others follow the protocol and must succeed."""

    brokers: Brokers
    versions: Versions
    transactional_id: str = field(default_factory=lambda: unique("txn"))
    timeout_ms: int = 120_000
    producer_id: int = -1
    epoch: int = -1
    #: The next sequence number by topic, producer id and epoch.
    sequences: Counter[tuple[str, int, int]] = field(default_factory=Counter)

    def start(self) -> Self:
        """Gets a producer id and epoch."""
        _check(self.init_producer_id())
        return self

    def successor(self) -> Self:
        """Starts a new instance with the same transactional id."""
        return self.copy(producer_id=-1, epoch=-1).start()

    def copy(self, **changes: Any) -> Self:
        """Returns a copy, whose later requests act as delayed or repeated requests of this producer."""
        return replace(self, sequences=self.sequences.copy(), **changes)

    def send(self, partition: Partition, *values: str, **options: Any) -> None:
        """Writes a batch in the current transaction."""
        if self.versions != V2:
            _check(*self.add_partitions(partition.topic))
        _check(self.produce(partition, *values, **options))

    def send_offset(self, target: GroupOffset, offset: int, **membership: Any) -> None:
        """Commits a group's offset in the current transaction."""
        if self.versions != V2:
            _check(self.add_offsets(target))
        _check(self.txn_offset_commit(target, offset, **membership))

    def commit(self) -> None:
        """Commits the transaction and waits for its markers."""
        _check(self.end_txn(commit=True))
        self.wait_for("CompleteCommit")

    def abort(self) -> None:
        """Aborts the transaction and waits for its markers."""
        _check(self.end_txn(commit=False))
        self.wait_for("CompleteAbort")

    def wait_for(self, state: str) -> None:
        """Waits until the coordinator reports this state."""
        until(f"the state {state}", LIMIT_S, lambda: self.describe()["state"] == state, poll_s=0.005)

    def describe(self) -> Record:
        """Returns this id's entry in a DescribeTransactions response."""
        return self._call(protocol.DESCRIBE_TRANSACTIONS, 0, ids=[self.transactional_id])["transactions"][0]

    def coordinator(self) -> int:
        """Returns the transaction coordinator."""
        return self.brokers.coordinator(self.transactional_id, TRANSACTION)

    @property
    def identity(self) -> Record:
        """The request fields that identify this producer."""
        return {"transactional_id": self.transactional_id, "producer_id": self.producer_id, "epoch": self.epoch}

    def init_producer_id(self) -> int:
        return self._adopt(self._call(protocol.INIT_PRODUCER_ID, self.versions.init, timeout=self.timeout_ms))

    def add_partitions(self, *topics: str) -> list[int]:
        wanted = [{"name": topic, "partitions": [0]} for topic in topics]
        response = self._call(protocol.ADD_PARTITIONS, self.versions.add_partitions, topics=wanted)
        errors = {topic["name"]: topic["partitions"][0]["error"] for topic in response["topics"]}
        return [errors[topic] for topic in topics]

    def add_offsets(self, target: GroupOffset) -> int:
        return self._call(protocol.ADD_OFFSETS, self.versions.add_offsets, group=target.group)["error"]

    def produce(
        self, partition: Partition, *values: str, sequence: int | None = None, timestamp: int | None = None
    ) -> int:
        key = partition.topic, self.producer_id, self.epoch
        sequence = self.sequences[key] if sequence is None else sequence
        records = batch(values, self.producer_id, self.epoch, sequence, True, timestamp)
        error = partition.produce(records, self.versions.produce, self.transactional_id)["error"]
        if error == Code.NONE:
            self.sequences[key] = sequence + len(values)
        return error

    def txn_offset_commit(self, target: GroupOffset, offset: int, metadata: str = "", **membership: Any) -> int:
        entry = target.partition.entry(offset=offset, leader_epoch=-1, metadata=metadata)
        values = {"generation": -1, "member": "", "topics": entry} | self.identity | membership
        return only_partition(target.call(protocol.TXN_OFFSET_COMMIT, self.versions.offset_commit, **values))["error"]

    def end_txn(self, commit: bool) -> int:
        return self._adopt(self._call(protocol.END_TXN, self.versions.end, commit=commit))

    def _call(self, api: Api, version: int, **values: Any) -> Record:
        return self.brokers.call(self.coordinator, api, version, **self.identity, **values)

    def _adopt(self, response: Record) -> int:
        """Takes the producer id and epoch from a successful response that has them."""
        if response["error"] == Code.NONE and "epoch" in response:
            self.producer_id, self.epoch = response["producer_id"], response["epoch"]
        return response["error"]


def _check(error: int) -> None:
    assert error == Code.NONE, f"the request failed with error {error}"
