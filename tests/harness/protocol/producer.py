"""A transactional producer whose requests a test can send in any order, repeat or delay."""

from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any, Self

from harness.codec import Message
from harness.codes import Code
from harness.names import unique
from harness.protocol.brokers import LIMIT_S, TRANSACTION, Brokers
from harness.protocol.partition import GroupOffset, Partition, batch
from harness.protocol.versions import V2, Versions
from harness.requests import only_partition
from harness.waiting import until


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
        until(f"the state {state}", LIMIT_S, lambda: self.describe()["TransactionState"] == state, poll_s=0.005)

    def describe(self) -> Message:
        """Returns this id's entry in a DescribeTransactions response."""
        ids = [self.transactional_id]
        response = self.brokers.call(self.coordinator, "DescribeTransactions", 0, TransactionalIds=ids)
        return response["TransactionStates"][0]

    def coordinator(self) -> int:
        """Returns the transaction coordinator."""
        return self.brokers.coordinator(self.transactional_id, TRANSACTION)

    @property
    def identity(self) -> Message:
        """The request fields that identify this producer."""
        return {"TransactionalId": self.transactional_id, "ProducerId": self.producer_id, "ProducerEpoch": self.epoch}

    def marker(self, partition: Partition, **fields: Any) -> Message:
        """Returns an abort marker of this producer, for WriteTxnMarkers."""
        return dict(ProducerId=self.producer_id, ProducerEpoch=self.epoch, Topics=partition.entry()) | fields

    def init_producer_id(self) -> int:
        return self._adopt(self._call("InitProducerId", self.versions.init, TransactionTimeoutMs=self.timeout_ms))

    def add_partitions(self, *topics: str) -> list[int]:
        request = self.identity | dict(Topics=[dict(Name=topic, Partitions=[0]) for topic in topics])
        fields = {f"V3AndBelow{name}": value for name, value in request.items()}
        response = self.brokers.call(self.coordinator, "AddPartitionsToTxn", self.versions.add_partitions, **fields)
        results = {topic["Name"]: topic["ResultsByPartition"] for topic in response["ResultsByTopicV3AndBelow"]}
        return [results[topic][0]["PartitionErrorCode"] for topic in topics]

    def add_offsets(self, target: GroupOffset) -> int:
        return self._call("AddOffsetsToTxn", self.versions.add_offsets, GroupId=target.group)["ErrorCode"]

    def produce(
        self, partition: Partition, *values: str, sequence: int | None = None, timestamp: int | None = None
    ) -> int:
        key = partition.topic, self.producer_id, self.epoch
        sequence = self.sequences[key] if sequence is None else sequence
        records = batch(values, self.producer_id, self.epoch, sequence, True, timestamp)
        error = partition.produce(records, self.versions.produce, self.transactional_id)["ErrorCode"]
        if error == Code.NONE:
            self.sequences[key] = sequence + len(values)
        return error

    def txn_offset_commit(self, target: GroupOffset, offset: int, metadata: str = "", **membership: Any) -> int:
        entry = target.partition.entry(CommittedOffset=offset, CommittedLeaderEpoch=-1, CommittedMetadata=metadata)
        values = dict(GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry) | self.identity | membership
        return only_partition(target.call("TxnOffsetCommit", self.versions.offset_commit, **values))["ErrorCode"]

    def end_txn(self, commit: bool) -> int:
        return self._adopt(self._call("EndTxn", self.versions.end, Committed=commit))

    def _call(self, api: str, version: int, **values: Any) -> Message:
        return self.brokers.call(self.coordinator, api, version, **self.identity, **values)

    def _adopt(self, response: Message) -> int:
        """Takes the producer id and epoch from a successful response that has them."""
        if response["ErrorCode"] == Code.NONE and "ProducerEpoch" in response:
            self.producer_id, self.epoch = response["ProducerId"], response["ProducerEpoch"]
        return response["ErrorCode"]


def _check(error: int) -> None:
    assert error == Code.NONE, f"the request failed with error {error}"
