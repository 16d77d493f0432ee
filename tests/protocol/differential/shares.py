"""Episodes of share sessions: records are acquired, released, rejected and accepted."""

from harness import requests
from harness.codec import Message, errors
from harness.waiting import until
from protocol.differential.episode import Episode

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4
_CLOSE = -1


def deliveries(e: Episode) -> None:
    group, topic = e.names("g", "a")
    e.create_topic(topic, 1)
    start = [dict(TopicName=topic, Partitions=[dict(PartitionIndex=0, StartOffset=0)])]
    e.call("AlterShareGroupOffsets", GroupId=group, Topics=start)
    e.call("IncrementalAlterConfigs", **requests.set_config(32, group, "share.auto.offset.reset", "earliest"))
    #: Each member's next session epoch, and the ranges that it holds.
    epochs, held = {"m": 0, "n": 0}, {"m": [], "n": []}

    def acknowledgements(member: str, can_renew: bool, can_release: bool) -> list[Message]:
        ranges = sorted(held[member][:e.randint(0, 2)])
        del held[member][:len(ranges)]
        kinds = [ACCEPT, REJECT] + [RELEASE] * 3 * can_release
        rows = [
            dict(FirstOffset=first, LastOffset=last, AcknowledgeTypes=e.choices(kinds, k=e.one(1, last - first + 1)))
            for first, last in ranges
        ]
        if rows and can_renew:
            held[member] += ranges
            return [it | {"AcknowledgeTypes": [RENEW]} for it in rows]
        wrong = [
            (0, 0, [ACCEPT]),
            (900, 901, [ACCEPT]),
            (1, 0, [ACCEPT]),
            (0, 2, [ACCEPT] * 2),
            (0, 0, []),
            (0, 0, [9]),
        ]
        first, last, types = e.choice(wrong)
        return rows or e.one([], [dict(FirstOffset=first, LastOffset=last, AcknowledgeTypes=types)])

    def exchange(api: str, **fields: int) -> None:
        member, version = e.choice(["m", "m", "n"]), e.version(api)
        epoch = e.one(epochs[member], *[epochs[member]] * 3, 0, _CLOSE, 77)
        # In Kafka, a fetch races with the releases that it carries.
        is_alone = api == "ShareAcknowledge"
        renews = version >= 2 and is_alone and e.one(False, True)
        row = dict(PartitionIndex=0, AcknowledgementBatches=acknowledgements(member, renews, is_alone) if epoch else [])
        response = e.call(
            api, version, GroupId=group, MemberId=_MEMBER_IDS[member], ShareSessionEpoch=epoch, IsRenewAck=renews,
            Topics=[dict(TopicId=e.topic_id(topic), Partitions=[row])], **fields,
        )
        if epoch == _CLOSE:
            e.systems.await_metadata()  # Gives Kafka time to release the session's records.
        if not response["ErrorCode"]:
            epochs[member] = epoch + 1
        for partition in (it for row in response.get("Responses", []) for it in row["Partitions"]):
            held[member] += [(it["FirstOffset"], it["LastOffset"]) for it in partition.get("AcquiredRecords", [])]

    def fetch() -> None:
        exchange(
            "ShareFetch", MaxWaitMs=10, MinBytes=1, MaxBytes=1 << 20, MaxRecords=e.choice([1, 3, 100]),
            BatchSize=e.choice([2, 100]), ShareAcquireMode=e.one(0, 1),
        )

    def describe() -> None:
        e.call("DescribeShareGroupOffsets", Groups=[dict(GroupId=group, Topics=None)])

    # Kafka loads a share partition in the background, and may let its first fetch time out.
    warm_up = dict(
        GroupId=group, MemberId=_MEMBER_IDS["o"], MaxWaitMs=50, MinBytes=1, MaxBytes=1, MaxRecords=1, BatchSize=1
    )
    rows = [dict(TopicId=e.topic_id(topic), Partitions=[dict(PartitionIndex=0)])]
    for side in (0, 1):
        until("the share partition", 10, lambda: not errors(e.ask(side, "ShareFetch", 1, **warm_up, Topics=rows)))
        e.ask(side, "ShareFetch", 1, **warm_up, ShareSessionEpoch=_CLOSE)
    try:
        e.repeat([
            *[fetch] * 4, *[lambda: exchange("ShareAcknowledge")] * 2, describe,
            lambda: e.produce(topic, 0, e.choice([1, 4, 8])),
        ], 80)
    finally:
        for side in (0, 1):
            for member in epochs:
                e.ask(
                    side, "ShareAcknowledge", 1, GroupId=group, MemberId=_MEMBER_IDS[member], ShareSessionEpoch=_CLOSE
                )


_MEMBER_IDS = {name: name * 21 + "A" for name in "mno"}
