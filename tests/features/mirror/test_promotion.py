"""After a mirror's promotion, producers and groups continue, and every transaction is whole or absent."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer

from features.mirror.rig import KAFKA, OTTLA, Start, consume, described, of
from harness import kafka, requests, topics
from harness.bucket.mirror import Mirror, contents
from harness.bucket.rig import BACKUP, Rig, Site, until
from harness.bucket.topic import LATEST_TIERED, TIERED, Topic
from harness.clients import librdkafka, rest
from harness.codes import Code
from harness.names import unique
from harness.properties import REGISTRY
from harness.protocol.partition import COMPACT, GroupOffset, batch
from harness.protocol.producer import Producer
from harness.protocol.queues import ACCEPT, REJECT, RELEASE, Member, Queue
from harness.protocol.versions import V1, V2

pytestmark = pytest.mark.full

_FENCED = (Code.PRODUCER_FENCED, Code.INVALID_PRODUCER_EPOCH, Code.INVALID_PRODUCER_ID_MAPPING)


def _producer_id(topic: Topic) -> int:
    return topic.brokers.call(topic.leader, "InitProducerId", 4, **requests.init_producer(None))["ProducerId"]


@of(KAFKA, OTTLA)
def test_after_a_promotion_retries_are_deduplicated_zombies_fenced_and_producer_ids_new(
    source: Site, start: Start
) -> None:
    topic, here = Topic(source), start(brokers=1)
    used = [_producer_id(topic) for _ in range(5)]
    sent = [batch([f"old-{it}"], it, 0, 0) for it in used]
    stored = [topic.produce(it)["BaseOffset"] for it in sent]
    zombies = [Producer(source, versions).start() for versions in (V1, V2)]
    for zombie in zombies:
        zombie.send(topic, "aborted")
        zombie.successor()
    expected, mirror = topic.read(), Mirror(source, here, topic)
    mirror.promote()

    copy = topic.at(here)
    assert [(it["ErrorCode"], it["BaseOffset"]) for it in map(copy.produce, sent)] == [(0, it) for it in stored]
    for zombie in (it.copy(brokers=here) for it in zombies):
        assert zombie.produce(copy, "zombie") != Code.NONE
        assert zombie.add_offsets(GroupOffset(copy)) in _FENCED
    for new in (_producer_id(copy) for _ in range(5)):
        assert new > max(*used, *(it.producer_id for it in zombies))
        expected.append(f"new-{new}")
        assert copy.produce(batch(expected[-1:], new, 0, 0))["ErrorCode"] == Code.NONE
    assert copy.read() == expected

    topic.append("stray")
    mirror.reports("problems", f"1 record in {topic.topic}")
    (group := GroupOffset(topic)).commit(1)
    late = f"{topic.topic}-late"
    source.cli.run(f"topic create {late} -p 1")
    mirror.reports("problems", f"not copied before the promotion: {group.group}")
    mirror.reports("problems", f"a topic {late} that was not promoted")
    assert here.cli.attempt(f"mirror delete {mirror.name}").code != 0


@of(KAFKA, OTTLA)
def test_clients_continue_after_a_promotion_although_the_source_had_higher_epochs(source: Site, start: Start) -> None:
    topic, here = Topic(source), start(brokers=1)
    producers = [Producer(source, versions).start() for versions in (V1, V2)]
    topic.append("first")
    source.cluster.roll(1)
    for producer in producers:
        producer.send(topic, "old")
        producer.commit()
    epoch = described(topic)["Partitions"][0]["LeaderEpoch"]
    assert epoch > 0 and all(it["CoordinatorEpoch"] > 0 for it in topic.producers())
    groups = {kind: GroupOffset(topic) for kind in ("classic", "consumer", "java")}
    for group in groups.values():
        entry = topic.entry(CommittedOffset=2, CommittedLeaderEpoch=epoch, CommittedMetadata="note")
        group.call("OffsetCommit", 8, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry)
    mirror = Mirror(source, here, topic)
    copy = mirror.check(topic)
    mirror.promote()

    for producer in (it.copy(brokers=here) for it in producers):
        producer.send(copy, "same")
        producer.commit()
        (successor := producer.successor()).send(copy, "next")
        assert successor.producer_id != producer.producer_id
        successor.commit()
    unread = ["old", "same", "next", "same", "next"]
    java = GroupOffset(copy, groups.pop("java").group)
    row = requests.only_partition(java.call("OffsetFetch", 7, Topics=copy.entry()))
    assert (row["CommittedOffset"], row["CommittedLeaderEpoch"], row["Metadata"]) == (2, epoch, "note")
    for kind, group in groups.items():
        assert consume(here, kind, group.group, topic.topic, 5) == unread
    if isinstance(source.cluster, kafka.KafkaNodes):
        line = f"--bootstrap-server {here.bootstrap} --topic {topic.topic} --group {java.group} --max-messages 5"
        assert kafka.tool(kafka.kafka_home(), "kafka-console-consumer.sh", *line.split()).split() == unread


@of(KAFKA, OTTLA)
def test_groups_of_every_type_resume_at_their_offsets_after_a_promotion(source: Site, here: Site) -> None:
    topic = Topic(source)
    queue = Queue(topic, 10)
    values, groups = topic.read(), {kind: unique(kind) for kind in ("classic", "consumer")}
    mirror = Mirror(source, here, topic).wait()
    for kind, group in groups.items():
        assert consume(source, kind, group, topic.topic, 4) == values[:4]
    member = Member(queue)
    assert member.take() == [(0, 9, 1)]
    assert not member.acknowledge(
        (0, 1, ACCEPT), (2, 3, RELEASE), (4, 5, ACCEPT), (6, 6, RELEASE), (7, 7, REJECT), (8, 9, RELEASE)
    )
    member.leave()
    mirror.promote()

    for kind, group in groups.items():
        assert consume(here, kind, group, topic.topic, 6) == values[4:]
    assert sorted(consume(here, "share", queue.group, topic.topic, 5)) == [values[it] for it in (2, 3, 6, 8, 9)]


@of(KAFKA, OTTLA)
def test_a_mirror_keeps_the_offsets_of_an_active_group_and_imports_none_past_the_log_end(
    source: Site, here: Site
) -> None:
    topic = Topic(source)
    topic.fill(10)
    active, ahead = GroupOffset(topic), GroupOffset(topic)
    active.commit(2)
    ahead.commit(1000)
    mirror = Mirror(source, here, topic)
    copy, config = mirror.check(topic), {"group.id": active.group, "enable.auto.commit": False}
    with closing(Consumer(librdkafka.client_config(here.bootstrap) | config)) as consumer:
        consumer.subscribe([topic.topic])
        assert (message := until("a record", lambda: consumer.poll(0.2))).offset() == 2
        consumer.commit(message, asynchronous=False)
        active.commit(7)
        mirror.reports("notices", f"the group {active.group} is in use here")
        mirror.promote()
    assert [GroupOffset(copy, it.group).stable() for it in (active, ahead)] == [3, 10]


def test_an_offset_committed_on_the_mirror_is_not_overwritten_by_a_later_one_on_the_source(
    source: Site, here: Site
) -> None:
    topic = Topic(source)
    topic.fill(10)
    mirror, theirs = Mirror(source, here, topic), GroupOffset(topic)
    (own := GroupOffset(mirror.check(topic), theirs.group)).commit(8)
    theirs.commit(2)
    mirror.reports("notices", f"the group {own.group} is in use here")
    assert own.stable() == 8


def test_a_promotion_waits_for_a_group_that_joined_the_mirror_cluster_too_early(source: Site, here: Site) -> None:
    topic = Topic(source)
    topic.fill(10)
    (group := GroupOffset(topic)).commit(2)
    mirror = Mirror(source, here, topic).wait()
    config = {"group.id": group.group, "enable.auto.commit": False}
    with closing(Consumer(librdkafka.client_config(here.bootstrap) | config)) as consumer:
        consumer.subscribe([topic.topic])
        until("a record", lambda: consumer.poll(0.2))
        group.commit(7)
        mirror.run("promote", "--no-wait")
        mirror.reports("problems", f"while it has members here: {group.group}")
    mirror.reports("state", "promoted")
    assert GroupOffset(topic.at(here), group.group).stable() == 7


def test_oversized_group_ids_and_offset_metadata_at_the_source_do_not_block_a_promotion(
    start: Start, here: Site
) -> None:
    source = start(extra={"offset.metadata.max.bytes": "8192"}, brokers=1)
    group = GroupOffset(topic := Topic(source))
    entry = topic.entry(CommittedOffset=0, CommittedLeaderEpoch=-1, CommittedMetadata="m" * 8000)
    group.call("OffsetCommit", 8, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry)
    long = GroupOffset(topic, "g" * 32_760)
    long.commit(0)
    mirror = Mirror(source, here, topic).wait()
    GroupOffset(topic.at(here), long.group).commit(0)
    mirror.promote()
    mirror.reports("notices", "the group ggg")
    assert GroupOffset(topic.at(here), group.group).stable() == 0


def test_a_promotion_keeps_the_copied_records_of_a_topic_deleted_at_the_source(source: Site, here: Site) -> None:
    topic, other = Topic(source), Topic(source)
    topic.fill(3000)
    mirror = Mirror(source, here, topic, other, options="--throttle 30000")
    until("the first records", lambda: 0 < (mirror.status()["lag_records"] or 0) < 3000)
    keys = topic.at(here).keys()
    source.cli.run(f"topic delete {topic.topic} --yes")
    mirror.promote()
    assert topic.at(here).keys()[: len(keys)] == keys != []


@pytest.mark.parametrize("options", ["--force", "--force --accept-incomplete"])
def test_a_forced_promotion_leaves_no_group_offset_beyond_the_log_end(source: Site, here: Site, options: str) -> None:
    topic, unwanted = Topic(source), Topic(source)
    topic.fill(10)
    mirror, copy = Mirror(source, here, topic, unwanted, options="--throttle 30000").wait(), topic.at(here)
    source.cli.run(f"topic delete {unwanted.topic} --yes")
    mirror.reports("notices", "its copy stays")
    (producer := Producer(source, V2).start()).send(topic, "open")
    topic.fill(3000)
    until("records beyond the cut", lambda: copy.offset(committed=False) >= 300)
    (group := GroupOffset(copy)).commit(300)
    mirror.pause()
    here.cli.run(f"topic delete {unwanted.topic} --yes")
    mirror.promote(options)
    producer.abort()
    copy.wait_stable()
    assert group.stable() == 300 if "incomplete" in options else group.stable() <= copy.offset() < 300


@of(KAFKA, OTTLA)
def test_the_schema_registry_of_a_mirror_serves_the_sources_schemas(source: Site, start: Start) -> None:
    schema, here = rest.record(id="long"), start(extra=REGISTRY, brokers=1)
    if isinstance(source.cluster, kafka.KafkaNodes):
        source.cli.run(f"topic create {rest.TOPIC} -p 1 -c cleanup.policy=compact")
        stored = rest.stored("SCHEMA", "orders-value", version=1, id=(number := 7), deleted=False, **schema)
        librdkafka.produce(source.bootstrap, rest.TOPIC, [stored])
    else:
        source = start(extra=REGISTRY, brokers=1)
        number = rest.nodes(source.cluster)[1].register("orders-value", schema)
    mirror, registry = Mirror(source, here, Topic(source, topic=rest.TOPIC)).wait(), rest.nodes(here.cluster)[1]
    until("the schema", lambda: registry.error(f"GET /schemas/ids/{number}") is None)
    assert registry.error("POST /subjects/payments-value/versions", rest.record(amount="long")) is not None
    mirror.promote()
    registry("PUT /mode?force=true", {"mode": "READWRITE"})
    assert registry.register("orders-value", schema) == number
    assert registry.register("payments-value", rest.record(amount="long")) > number


def test_a_forced_promotion_completes_a_partly_copied_commit_and_aborts_an_open_transaction(
    start: Start, here: Site
) -> None:
    source = start()
    marked, unmarked = Topic(source), Topic(source, {"min.insync.replicas": "3"})
    producers, groups = [Producer(source, V1).start() for _ in range(2)], [GroupOffset(marked) for _ in range(2)]
    for producer, group, value in zip(producers, groups, ("committed", "open"), strict=True):
        producer.send(marked, value)
        producer.send(unmarked, value)
        producer.send_offset(group, 1)
    source.cluster.stop(3)
    assert producers[0].end_txn(commit=True) == Code.NONE
    until("the first marker", marked.markers)
    mirror = Mirror(source, here, marked, unmarked).wait()
    assert unmarked.at(here).markers() == []
    mirror.run("promote", "--no-wait")
    mirror.reports("waiting_for", "an open transaction")
    source.cluster.kill(1, 2)
    mirror.promote("--force")

    for copy in (marked.at(here), unmarked.at(here)):
        copy.wait_stable()
        assert copy.read() == ["committed"]
    assert [GroupOffset(marked.at(here), it.group).stable() for it in groups] == [1, -1]
    assert producers[1].copy(brokers=here).end_txn(commit=True) in _FENCED
    (successor := producers[1].copy(brokers=here).successor()).send(copy, "new")
    successor.commit()
    assert copy.read() == ["committed", "new"]


def test_a_forced_promotion_before_the_first_consistent_cut_needs_accept_incomplete(source: Site, here: Site) -> None:
    topic = Topic(source)
    keys = topic.fill(3000)
    mirror = Mirror(source, here, topic, options="--throttle 30000")
    until("the first records", lambda: 0 < (mirror.status()["lag_records"] or 0) < 3000)
    assert "no consistent cut" in mirror.run("promote", "--force --yes", code=1)
    assert mirror.status()["state"] == "copying"
    mirror.promote("--force --accept-incomplete")
    new = (copy := topic.at(here)).fill(1, "new")
    assert copy.keys() == keys[: copy.offset() - 1] + new != new
    mirror.reports("problems", "not copied before the promotion")


def test_a_restore_after_a_forced_promotion_does_not_bring_back_truncated_records(source: Site, rig: Rig) -> None:
    topic, here, producer = Topic(source), rig.start(BACKUP), Producer(source, V2).start()
    keys, group = topic.fill(100), GroupOffset(topic)
    group.commit(42)
    mirror = Mirror(source, here, topic, options="--throttle 30000").wait()
    # The mirror and its backup get a part of these records, but no consistent cut contains all of them.
    topic.fill(3000, "open", producer)
    until("records beyond the cut", lambda: topic.at(here).offset(committed=False) >= 300)
    rig.next_point()
    mirror.promote("--force")
    producer.abort()
    topic.at(here).wait_stable()
    keys += topic.at(here).fill(100, "new")
    before = contents(topic.at(here))
    rig.next_point()
    here.destroy()

    copy = topic.at(rig.start(rig.restoring()))
    topics.wait_in_sync(copy.brokers.cluster, topic.topic)
    assert (contents(copy), GroupOffset(copy, group.group).stable()) == (before, 42)
    keys += copy.fill(1, "restored")
    assert copy.keys() == keys


def test_a_promoted_cluster_can_be_mirrored_back_to_its_former_source(start: Start) -> None:
    first, second = start(brokers=1), start(brokers=1)
    topic, producer = Topic(first), Producer(first, V2).start()
    keys, group = [], GroupOffset(topic).group

    def work(site: Site) -> None:
        current = producer.copy(brokers=site).successor()
        assert GroupOffset(topic.at(site), group).stable() == (len(keys) or -1)
        keys.extend(topic.at(site).fill(10, producer=current))
        current.send_offset(GroupOffset(topic.at(site), group), len(keys))
        current.commit()
        assert topic.at(site).keys() == keys

    work(first)
    mirror = Mirror(first, second, topic).wait()
    first.kill()
    mirror.promote("--force")
    mirror.run("delete", "--yes")
    work(second)
    first.cluster.start()
    first.cli.run(f"topic delete {topic.topic} --yes")
    back = Mirror(second, first, topic)
    back.check(topic.at(second))
    back.promote()
    work(first)


@of(KAFKA, OTTLA)
@pytest.mark.parametrize("missed", ["tombstone", "abort"])
def test_a_mirror_that_missed_a_tombstone_or_marker_removed_by_compaction_is_not_promoted(
    source: Site, here: Site, missed: str
) -> None:
    topic, producer = Topic(source, COMPACT), Producer(source, V2).start()
    producer.send(topic, "a=gone")
    if missed == "tombstone":
        producer.commit()
    mirror = Mirror(source, here, topic).wait()
    # With this long retention, the age of the copy does not reveal that the source may have removed a marker.
    topic.at(here).configure({"delete.retention.ms": "86400000"})
    mirror.pause()
    if missed == "tombstone":
        librdkafka.produce(source.bootstrap, topic.topic, [librdkafka.Record(b"a", None)])
    else:
        producer.abort()
    topic.wait_stable()
    end = topic.offset()
    producer.send(topic, "b=kept")
    producer.commit()
    topic.compact_until("the removal", lambda: all(
        record.offset >= end for found in topic.stored_batches() for record in found
    ))
    topic.configure({"delete.retention.ms": "86400000"})
    mirror.run("promote", "--no-wait")
    mirror.reports("problems", "has missed a deletion or the end of a transaction")
    here.cli.run(f"topic delete {topic.topic} --yes")
    mirror.reports("state", "promoted")
    assert "a=gone" not in topic.at(here).read()


@of(KAFKA, OTTLA)
def test_a_mirror_detects_a_missed_abort_marker_although_the_key_was_written_again(source: Site, here: Site) -> None:
    topic, producer = Topic(source, COMPACT), Producer(source, V1).start()
    producer.send(topic, "a=aborted")
    (mirror := Mirror(source, here, topic).wait()).pause()
    topic.at(here).configure({"delete.retention.ms": "86400000"})
    producer.abort()
    topic.wait_stable()
    end = topic.offset()
    producer.send(topic, "a=kept")
    producer.commit()
    topic.compact_until("the removal", lambda: all(
        record.offset >= end for found in topic.stored_batches() for record in found
    ))
    mirror.run("resume")
    mirror.reports("problems", "may have removed the end of the transaction", limit_s=30)
    # Now neither cluster's config shows how briefly the transaction marker was kept.
    topic.configure({"delete.retention.ms": "86400000"})
    mirror.run("promote", "--no-wait")
    mirror.reports("problems", "before its end was copied")
    mirror.reports("waiting_for", "the problems to be solved")
    here.cli.run(f"topic delete {topic.topic} --yes")
    mirror.reports("state", "promoted")
    assert "a=aborted" not in topic.at(here).read()


def _hold_cut(mirror: Mirror, scratch: Topic) -> None:
    """Recreates a source topic, so the consistent cut stops advancing for partitions that share its transactions."""
    scratch.brokers.cli.run(f"topic delete {scratch.topic} --yes")
    scratch.brokers.cli.run(f"topic create {scratch.topic} -p 1")
    mirror.reports("problems", "recreated")


@of(KAFKA, OTTLA)
def test_a_stuck_mirror_topic_delays_only_partitions_that_share_transactions_with_it(source: Site, rig: Rig) -> None:
    plain, early, late, scratch = copied = [Topic(source) for _ in range(4)]
    (producer := Producer(source, V2).start()).send(early, "open at the cut")
    mirror = Mirror(source, here := rig.start(brokers=1), *copied).wait()
    plain.at(here).configure(TIERED)
    _hold_cut(mirror, scratch)
    for topic in (early, late):
        producer.send(topic, "debit")
        producer.send(scratch, "credit")
        producer.commit()
    keys = plain.fill(2500)
    # Uploads to the bucket stop at the consistent cut.
    until("the upload", lambda: plain.at(here).offset(LATEST_TIERED) >= 1_999)
    mirror.promote("--force")
    assert plain.at(here).keys()[:2000] == keys[:2000]
    early.at(here).wait_stable()
    assert early.at(here).read() == late.at(here).read() == []
    assert {it["topic"] for it in here.cli.json("stray list")} >= {early.topic, late.topic}


def test_a_position_in_a_compacted_topic_is_not_ahead_of_its_stuck_output(source: Site, rig: Rig) -> None:
    plain, output, positions = Topic(source), Topic(source), Topic(source, {"cleanup.policy": "compact"})
    positions.append("input=0")
    mirror = Mirror(source, here := rig.start(brokers=1), plain, output, positions).wait()
    plain.at(here).configure(TIERED)
    _hold_cut(mirror, output)
    output.append("result")
    positions.append("input=1")
    plain.fill(2500)
    # Uploads to the bucket stop at the consistent cut.
    until("the upload", lambda: plain.at(here).offset(LATEST_TIERED) >= 1_999)
    mirror.promote("--force")
    assert (output.at(here).read(), positions.at(here).read()) == ([], ["input=0"])


def test_a_share_group_that_read_records_truncated_by_a_forced_promotion_skips_no_new_record(
    source: Site, here: Site
) -> None:
    topic, scratch, group, producer = Topic(source), Topic(source), unique("queue"), Producer(source, V2).start()
    mirror = Mirror(source, here, topic, scratch).wait()
    here.cli.run(f"config set group/{group} share.auto.offset.reset=earliest")
    _hold_cut(mirror, scratch)
    producer.send(scratch, "tied")
    topic.fill(5, "lost", producer)
    producer.commit()
    consume(here, "share", group, topic.topic, 5)
    mirror.promote("--force")
    topic.at(here).append(*(values := [f"new{it}" for it in range(10)]))
    assert consume(here, "share", group, topic.topic, 1) == values


def test_a_schema_truncated_by_a_forced_promotion_is_not_served_and_its_id_is_not_reused(start: Start) -> None:
    source, here = start(extra=REGISTRY, brokers=1), start(extra=REGISTRY)
    theirs, own, scratch = rest.nodes(source.cluster)[1], rest.nodes(here.cluster), Topic(source)
    theirs.register("first-value", rest.record(first="long"))
    assert Producer(source, V1).start().add_partitions(rest.TOPIC, scratch.topic) == [Code.NONE] * 2
    _hold_cut(mirror := Mirror(source, here).wait(), scratch)
    lost = theirs.register("price-value", rest.record(price="long"))
    until("the schema", lambda: own[2].error(f"GET /schemas/ids/{lost}") is None)
    mirror.promote("--force")
    own[1]("PUT /mode?force=true", {"mode": "READWRITE"})
    assert own[1].register("weight-value", rest.record(weight="long")) != lost
    assert [it("GET /subjects") for it in own.values()] == [["first-value", "weight-value"]] * 3


@pytest.mark.parametrize("is_promoted", [False, True])
def test_deleting_a_mirror_keeps_the_quotas_that_another_mirror_copied_too(start: Start, is_promoted: bool) -> None:
    source, here = start(brokers=1), start(brokers=1)
    source.cli.run("quota set --user alice consumer_byte_rate=5000000")
    first, second = (Mirror(source, here, Topic(source), options="--all-access").wait() for _ in range(2))
    if is_promoted:
        second.promote("--force")
    first.run("delete", "--yes")
    assert here.cli.json("quota list") == source.cli.json("quota list")


def test_groups_too_large_for_the_state_limit_do_not_block_a_forced_promotion(start: Start) -> None:
    source, here = start(brokers=1), start(extra={"ottla.state.bytes.max": str(1 << 20)}, brokers=1)
    (topic := Topic(source)).fill(10)
    for number in range(30):
        GroupOffset(topic, f"{number:g<30000}").commit(1)
    (group := GroupOffset(topic)).commit(7)
    mirror = Mirror(source, here, topic)
    mirror.reports("problems", "the largest are not copied")
    mirror.promote("--force")
    assert GroupOffset(topic.at(here), group.group).stable() == 7


def test_a_forced_promotion_rewinds_a_group_whose_offsets_need_several_batches(start: Start) -> None:
    source, here, name = start(brokers=1), start(brokers=1), unique("wide")
    source.cli.run(f"topic create {name} -p 50")
    mirror = Mirror(source, here, topic := Topic(source, topic=name)).wait()
    group = GroupOffset(copy := topic.at(here), "g" * 30_000)
    for index in range(50):
        entry = copy.entry(PartitionIndex=index, CommittedOffset=5, CommittedLeaderEpoch=-1)
        group.call("OffsetCommit", 8, GenerationIdOrMemberEpoch=-1, GroupInstanceId=None, Topics=entry)

    def offsets() -> list[int]:
        (fetched,) = group.call("OffsetFetch", 7, Topics=None)["Topics"]
        return [partition["CommittedOffset"] for partition in fetched["Partitions"]]

    assert offsets() == [5] * 50
    mirror.promote("--force")
    assert offsets() == [0] * 50


def test_a_forced_promotion_waits_for_a_transactional_offset_commit_that_it_must_rewind(start: Start) -> None:
    source, here = start(brokers=1), start(brokers=1)
    (topic := Topic(source)).fill(10)
    mirror, group = Mirror(source, here, topic).wait(), GroupOffset(topic.at(here))
    (producer := Producer(here, V2).start()).send_offset(group, 15)
    mirror.run("promote", "--force --yes --no-wait")
    mirror.reports("waiting_for", group.group)
    assert producer.txn_offset_commit(group, 16) == Code.ILLEGAL_GENERATION
    producer.commit()
    mirror.reports("state", "promoted")
    assert group.stable() == 10
