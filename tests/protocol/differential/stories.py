"""Episodes in which transactions, groups, share groups and deletions meet, and both nodes restart."""

from harness import requests
from harness.batches import TRANSACTIONAL
from harness.codec import Message
from harness.waiting import until
from protocol.differential.episode import Episode
from protocol.differential.shares import RELEASE


def story(e: Episode) -> None:
    name, group, workers, orders, retired, jobs = e.names("t", "g", "w", "orders", "retired", "jobs")
    for topic in (orders, retired, jobs):
        e.create_topic(topic, 1)
        e.produce(topic, 0, 3)
    started = e.call("InitProducerId", 5, **requests.init_producer(name) | {"TransactionTimeoutMs": 600_000})
    producer = dict(TransactionalId=name, ProducerId=started["ProducerId"], ProducerEpoch=started["ProducerEpoch"])

    def await_both(label: str, api: str, version: int, text: str, **fields: object) -> None:
        """Waits until the response of neither system has `text`."""
        until(label, 30, lambda: all(text not in str(e.ask(side, api, version, **fields)) for side in (0, 1)))

    def offsets(topic: str) -> Message:
        row = dict(PartitionIndex=0, CommittedOffset=e.randint(1, 3), CommittedLeaderEpoch=-1, CommittedMetadata="")
        topics = [dict(Name=topic, Partitions=[row])]
        return dict(GroupId=group, GroupInstanceId=None, GenerationIdOrMemberEpoch=-1, Topics=topics)

    def share(api: str, epoch: int, acknowledgements: list[Message], **fields: int) -> None:
        rows = [dict(PartitionIndex=0, AcknowledgementBatches=acknowledgements)]
        session = dict(GroupId=workers, MemberId="AAAAAAAAAAAAAAAAAAAAAg", ShareSessionEpoch=epoch)
        e.call(api, 1, **session, Topics=[dict(TopicId=e.topic_id(jobs), Partitions=rows)], **fields)

    def take_jobs(epoch: int) -> None:
        share("ShareFetch", epoch, [], MaxWaitMs=10_000, MinBytes=1, MaxBytes=1 << 20, MaxRecords=9, BatchSize=9)

    def delete_topic() -> None:
        e.call("DeleteTopics", 5, TopicNames=[retired], TimeoutMs=10_000)
        await_both("the deletion of offsets", "OffsetFetch", 7, retired, GroupId=group, Topics=None)

    def delete_records() -> None:
        rows = [dict(Name=orders, Partitions=[dict(PartitionIndex=0, Offset=3)])]
        e.call("DeleteRecords", Topics=rows, TimeoutMs=0)

    def end_transaction() -> None:
        e.call("EndTxn", 5, **producer, Committed=e.flip())
        await_both("the markers", "DescribeTransactions", 0, "Prepare", TransactionalIds=[name])

    def restart() -> None:
        e.systems.restart()
        await_both("the leaders", "Metadata", 1, "'LeaderId': -1", Topics=None)
        take_jobs(0)

    e.call("OffsetCommit", 8, **offsets(retired))
    for topic in e.some([orders, retired]):
        e.call("TxnOffsetCommit", 5, **producer, **offsets(topic))
    e.produce(
        orders, 0, 2, 12, TransactionalId=name, attributes=TRANSACTIONAL, producer_id=producer["ProducerId"],
        producer_epoch=producer["ProducerEpoch"], base_sequence=0,
    )
    start = [dict(TopicName=jobs, Partitions=[dict(PartitionIndex=0, StartOffset=0)])]
    e.call("AlterShareGroupOffsets", GroupId=workers, Topics=start)
    e.call("IncrementalAlterConfigs", **requests.set_config(32, workers, "share.record.lock.duration.ms", "60000"))
    take_jobs(0)
    share("ShareAcknowledge", 1, [dict(FirstOffset=0, LastOffset=2, AcknowledgeTypes=[RELEASE])])
    take_jobs(2)
    steps = [delete_topic, delete_records, end_transaction, restart]
    e.shuffle(steps)
    for step in steps:
        step()
        e.call("OffsetFetch", 7, GroupId=group, Topics=None, RequireStable=False)
        e.call("ListOffsets", 3, **requests.list_offsets(orders, IsolationLevel=1))
