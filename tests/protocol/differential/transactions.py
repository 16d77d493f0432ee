"""Episodes of idempotent and transactional producers, in either transaction protocol (KIP-890)."""

from harness import requests
from harness.batches import TRANSACTIONAL
from harness.codec import Message, errors
from harness.waiting import until
from protocol.differential.episode import Episode


def transactions(e: Episode) -> None:
    name, group, topic, missing = e.names("t", "g", "a", "missing")
    is_new = e.flip()
    producer = dict(ProducerId=-1, ProducerEpoch=-1)
    sequences, written = {0: 0, 1: 0, 7: 0}, set()

    def version(api: str, first_new: int, oldest: int = 0) -> int:
        return e.version(api, first_new) if is_new else e.version(api, oldest, first_new - 1)

    def identity() -> Message:
        epoch = producer["ProducerEpoch"]
        own = producer | {"TransactionalId": name}
        return own | e.one(
            {},
            {},
            {"ProducerEpoch": max(epoch - 1, 0)},
            {"ProducerEpoch": epoch + 5},
            {"ProducerId": 1 << 40},
            {"TransactionalId": name + "x"},
        )

    def adopt(response: Message) -> None:
        """Takes the new epoch, if any, and waits for the markers."""
        written.clear()
        if not errors(response) and response.get("ProducerEpoch", -1) >= 0:
            producer.update(ProducerId=response["ProducerId"], ProducerEpoch=response["ProducerEpoch"])
            sequences.update(dict.fromkeys(sequences, 0))
        for side in (0, 1):
            until(
                "the markers",
                10,
                lambda: "Prepare" not in str(e.ask(side, "DescribeTransactions", 0, TransactionalIds=[name])),
                0.002,
            )

    def init() -> None:
        # Kafka aborts an open transaction before it refuses a wrong epoch.
        is_open = "Ongoing" in str(e.ask(1, "DescribeTransactions", 0, TransactionalIds=[name]))
        wrong = {} if is_open else producer | {"ProducerEpoch": 99}
        fields = requests.init_producer(name) | e.one({}, producer, wrong, {"ProducerId": 5})
        adopt(e.call("InitProducerId", **fields | {"TransactionTimeoutMs": e.one(60_000, 60_000, 0, 10**9)}))

    def add_partitions() -> None:
        rows = [dict(Name=e.one(topic, topic, missing), Partitions=e.one([0, 1], [0], [0, 7]))]
        e.call(
            "AddPartitionsToTxn",
            **{"V3AndBelow" + key: value for key, value in (identity() | {"Topics": rows}).items()},
        )

    def produce() -> None:
        partition, own = e.one(0, 1, 7), identity()
        # Kafka remembers the sequence of a batch that was not in a transaction, and then refuses later ones.
        due = sequences[partition]
        sequence = e.one(due, max(due - 2 * (is_new or partition in written), 0), due + 3 * (is_new or due > 0))
        sequence = max(sequence, due) if own["ProducerEpoch"] > producer["ProducerEpoch"] else sequence
        response = e.produce(
            topic, partition, 2, version("Produce", 12, 3), TransactionalId=own["TransactionalId"],
            attributes=TRANSACTIONAL, producer_id=own["ProducerId"], producer_epoch=own["ProducerEpoch"],
            base_sequence=sequence,
        )
        if not errors(response):
            sequences[partition] = max(sequences[partition], sequence + 2)
            written.add(partition)

    def commit_offsets() -> None:
        source = e.one(topic, missing)
        row = dict(
            PartitionIndex=e.one(0, 7),
            CommittedOffset=e.randrange(9),
            CommittedLeaderEpoch=-1,
            CommittedMetadata=e.one("", None),
        )
        e.call(
            "TxnOffsetCommit", version("TxnOffsetCommit", 5), **identity(), GroupId=group, GroupInstanceId=None,
            **e.one(dict(GenerationIdOrMemberEpoch=-1), dict(GenerationIdOrMemberEpoch=3, MemberId="stranger")),
            Topics=[dict(Name=source, TopicId=e.topic_id(source), Partitions=[row])],
        )

    def list_transactions() -> None:
        e.call(
            "ListTransactions", StateFilters=e.one([], ["Ongoing"], ["Empty", "none"]), DurationFilter=e.one(-1, 10**9),
            ProducerIdFilters=[producer["ProducerId"]], TransactionalIdPattern=e.one(None, "", ".*t", "t", "("),
        )

    def read_offsets() -> None:
        rows = [dict(Name=topic, PartitionIndexes=[0])]
        e.call("OffsetFetch", e.version("OffsetFetch", 1, 7), GroupId=group, Topics=rows, RequireStable=e.flip())

    def abort_by_hand() -> None:
        marker = dict(ProducerId=1 << 40, ProducerEpoch=0, Topics=[dict(Name=missing, PartitionIndexes=[0])])
        e.call("WriteTxnMarkers", Markers=[marker])

    old_steps = [add_partitions] * 3 + [lambda: e.call("AddOffsetsToTxn", **identity(), GroupId=group)]
    e.create_topic(topic)
    adopt(e.call("InitProducerId", **requests.init_producer(name)))
    e.repeat([
        init, *[produce] * 4, *[commit_offsets] * 2, list_transactions, read_offsets, abort_by_hand,
        *[lambda: adopt(e.call("EndTxn", version("EndTxn", 5), **identity(), Committed=e.flip()))] * 3,
        lambda: e.call("DescribeTransactions", TransactionalIds=e.one([name], [name, name + "x"], [""])),
        lambda: e.call("DescribeProducers", Topics=[dict(Name=topic, PartitionIndexes=[0, 1])]),
        lambda: e.call("ListOffsets", **requests.list_offsets(topic, IsolationLevel=e.flip(), TimeoutMs=5000)),
        lambda: e.call("Fetch", **requests.fetch(topic, e.topic_id(topic), IsolationLevel=e.flip())),
        *([] if is_new else old_steps),
    ], 80)


def idempotence(e: Episode) -> None:
    (topic,) = e.names("a")
    e.create_topic(topic, 1)
    producer_id = e.call("InitProducerId", **requests.init_producer(None))["ProducerId"]
    state = dict(producer_epoch=0, base_sequence=0)

    def produce() -> None:
        epoch, sequence = state.values()
        header = state | e.one(
            {}, {"base_sequence": max(sequence - 2 * e.randint(1, 7), 0)}, {"base_sequence": sequence + 1},
            {"producer_epoch": epoch + 1}, {"producer_epoch": epoch + 1, "base_sequence": 0},
            {"producer_epoch": max(epoch - 1, 0)},
        )
        if not errors(e.produce(topic, 0, 2, producer_id=producer_id, **header)) and [*header.values()] >= [
            epoch,
            sequence,
        ]:
            state.update(header, base_sequence=header["base_sequence"] + 2)

    e.repeat([*[produce] * 4, lambda: e.call("DescribeProducers", Topics=[dict(Name=topic, PartitionIndexes=[0])])], 30)
