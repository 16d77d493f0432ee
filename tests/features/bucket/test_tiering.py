"""A tiered topic as clients see it: reads that span both tiers, retention, configs, compaction and deletion."""

import time

import pytest

from harness.bucket.rig import Rig, Site, on, until
from harness.bucket.topic import (
    EARLIEST_LOCAL,
    EARLIEST_PENDING,
    LATEST_TIERED,
    MAX_TIMESTAMP,
    PLAIN,
    TIERED,
    TOPIC_RESOURCE,
    Topic,
    await_retention,
)
from harness.clients import librdkafka
from harness.codec import errors
from harness.codes import Code
from harness.protocol.partition import EARLIEST, batches
from harness.protocol.producer import Producer
from harness.protocol.queues import ACCEPT, CONSENT, COPY_RECORD, DEAD_LETTERS, REJECT, Member, Queue
from harness.protocol.versions import V2
from harness.requests import set_config
from harness.stores import DIRECTORY, SERVERS

pytestmark = pytest.mark.full

_HOUR_MS = 3_600_000


@pytest.fixture
def site(rig: Rig) -> Site:
    return rig.start()


@pytest.fixture
def topic(site: Site) -> Topic:
    return Topic(site, TIERED)


def _alter(topic: Topic, key: str, value: str | None) -> set[int]:
    change = set_config(TOPIC_RESOURCE, topic.topic, key, value)
    return errors(topic.brokers.call(topic.leader, "IncrementalAlterConfigs", 1, **change))


@on(DIRECTORY, *SERVERS)
@pytest.mark.config("remote.storage.enable")
@pytest.mark.config("local.retention.bytes")
def test_fetches_and_offset_lookups_work_across_remote_and_local_segments(site: Site, topic: Topic) -> None:
    then = int(time.time() * 1000) - 60_000
    assert topic.offset(LATEST_TIERED) == -1
    written = topic.fill(1200, time=then) + topic.fill(1, time=then + 2000) + topic.fill(2300, time=then + 1000)
    seam = topic.settle()
    assert [message.key().decode() for message in librdkafka.read(site.bootstrap, topic.topic)] == written
    assert topic.keys(start=1234, max_bytes=1) == written[1234:]
    special = (EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING)
    assert [topic.offset(timestamp) for timestamp in special] == [0, 1200, seam, seam - 1, seam]
    topic.fill(1, time=then + 3000)
    assert [topic.offset(then + later) for later in (0, 1, 2001, 3001)] == [0, 1200, len(written), -1]


def test_read_committed_hides_aborted_records_in_both_tiers(site: Site, topic: Topic) -> None:
    good, bad = Producer(site, V2).start(), Producer(site, V2).start()
    committed, aborted = [], []
    # The first abort marker ends up in the bucket. The second stays local, but most of its records do not.
    for _ in range(2):
        for _ in range(4):
            aborted += topic.fill(300, "aborted", bad)
            committed += topic.fill(300, "committed", good)
        good.commit()
        assert topic.offset(LATEST_TIERED) < topic.offset(), "records of an open transaction were uploaded"
        bad.abort()
        topic.settle()
    assert topic.keys() == topic.keys(max_bytes=1) == committed
    assert topic.keys(start=1300) == committed[600:]
    assert sorted(topic.keys(committed=False)) == sorted(committed + aborted)
    site.crash()
    assert [message.key().decode() for message in librdkafka.read(site.bootstrap, topic.topic)] == committed


def test_a_share_group_reads_across_remote_and_local_segments(topic: Topic) -> None:
    written = topic.fill(2500)
    topic.settle()
    member, delivered = Member(Queue(topic)), []
    while len(delivered) < len(written):
        spans = member.take()
        keys = {record.offset: record.key.decode() for it in batches({"Records": member.records}) for record in it}
        delivered += [keys[offset] for first, last, _ in spans for offset in range(first, last + 1)]
        assert not member.acknowledge(*((first, last, ACCEPT) for first, last, _ in spans))
    assert delivered == written


def test_a_dead_letter_is_copied_from_the_bucket(site: Site, topic: Topic) -> None:
    written, dead = topic.fill(2500), Topic(site, PLAIN | CONSENT)
    topic.settle()
    site.cli.run("config set brokers errors.deadletterqueue.topic.name.prefix=")
    member = Member(Queue(topic, configs={DEAD_LETTERS: dead.topic, COPY_RECORD: "true"}))
    member.take()
    assert not member.acknowledge((0, 0, REJECT))
    assert until("the dead letter", dead.keys) == written[:1]


@pytest.mark.parametrize("limit", [{"retention.ms": str(_HOUR_MS)}, {"retention.bytes": str(3 << 20)}], ids=min)
def test_retention_applies_to_remote_and_local_segments_together(rig: Rig, site: Site, limit: dict[str, str]) -> None:
    now = int(time.time() * 1000)
    topic = Topic(site, TIERED | {"retention.ms": str(2 * now)})
    written = topic.fill(2500, time=now - 2 * _HOUR_MS)
    expired, objects = topic.settle(), set(topic.objects(rig.store, ".segment"))
    for _ in range(3):
        written += topic.fill(1000)
        topic.settle()
    assert topic.offset(EARLIEST) == 0
    topic.configure(limit)
    until("the deletion of the old objects", lambda: objects.isdisjoint(topic.objects(rig.store)))
    assert topic.offset(EARLIEST) == expired
    assert topic.keys() == written[expired:]


def test_deleted_records_stay_deleted_under_a_new_leader_and_after_a_restart(site: Site, topic: Topic) -> None:
    written = topic.fill(3500)
    topic.settle()
    topic.delete_records(1234)

    def check() -> None:
        assert topic.offset(EARLIEST) == 1234
        assert topic.try_fetch(1233)["ErrorCode"] == Code.OFFSET_OUT_OF_RANGE
        assert topic.keys() == written[1234:]

    check()
    site.cluster.kill(leader := topic.leader())
    check()
    site.cluster.restart(leader)
    site.crash()
    check()


@pytest.mark.config("remote.log.copy.disable")
def test_tiered_records_stay_readable_with_remote_log_copy_disable(site: Site, topic: Topic) -> None:
    written = topic.fill(2500)
    seam = topic.settle()
    topic.configure({"remote.log.copy.disable": "true", "local.retention.bytes": "-2"})
    written += topic.fill(2000)
    await_retention(site)
    assert (topic.offset(EARLIEST_LOCAL), topic.offset(LATEST_TIERED)) == (seam, seam - 1)
    assert topic.keys() == written


@pytest.mark.config("remote.log.delete.on.disable")
def test_disabling_tiering_needs_remote_log_delete_on_disable_and_deletes_remote_segments(
    rig: Rig, topic: Topic
) -> None:
    written = topic.fill(2500)
    seam = topic.settle()
    assert topic.objects(rig.store, ".segment")
    for value in ("false", None):
        assert _alter(topic, "remote.storage.enable", value) == {Code.INVALID_CONFIG}
    assert topic.keys() == written
    topic.configure({"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"})
    until("the deletion of the segments", lambda: not topic.objects(rig.store, ".segment"))
    assert topic.offset(EARLIEST) == seam
    assert topic.keys() == written[seam:]


def test_local_retention_cannot_exceed_total_retention(site: Site) -> None:
    topic = Topic(site, TIERED | {"retention.ms": str(_HOUR_MS), "retention.bytes": str(1 << 30)})
    for key in ("local.retention.ms", "local.retention.bytes"):
        for value in (str(1 << 31), "-1"):
            assert _alter(topic, key, value) == {Code.INVALID_CONFIG}, (key, value)
        assert not _alter(topic, key, "-2")


def test_tiering_needs_a_bucket(rig: Rig) -> None:
    topic = Topic(rig.start({"ottla.remote.storage.url": None}, brokers=1), PLAIN)
    assert _alter(topic, "remote.storage.enable", "true") == {Code.INVALID_CONFIG}


def test_compaction_erases_values_from_the_bucket(rig: Rig, site: Site) -> None:
    topic = Topic(site, TIERED | {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "1"})
    erased = (b"the replaced value", b"the deleted value")

    def write(replaced: bytes, deleted: bytes | None) -> list[str]:
        records = [librdkafka.Record(b"replaced", replaced), librdkafka.Record(b"deleted", deleted)]
        librdkafka.produce(site.bootstrap, topic.topic, records)
        keys = topic.fill(2500)
        topic.settle()
        return keys

    def is_compacted() -> bool:
        messages = librdkafka.read(site.bootstrap, topic.topic)
        table = librdkafka.table(messages)
        assert table.pop(b"replaced") == b"latest"
        assert [key.decode() for key in table] == others, "a deleted key came back, or another was lost"
        return len(messages) == len(others) + 1

    others = write(*erased)
    assert all(map(rig.store.holds, erased))
    others += write(b"latest", None)
    topic.configure({"max.compaction.lag.ms": "500", "delete.retention.ms": "200"})
    until("the removal of the old values and the tombstone", is_compacted)
    until("the erasure in the bucket", lambda: not any(map(rig.store.holds, erased)))
    site.crash()
    assert is_compacted()


def test_a_fetch_does_not_end_at_an_emptied_batch_in_the_bucket(site: Site) -> None:
    """kafkajs advances only by records, so it would repeat such a fetch for ever."""
    config = {"cleanup.policy": "compact", "min.compaction.lag.ms": str(_HOUR_MS), "local.retention.ms": "1"}
    topic = Topic(site, TIERED | config)
    # Each object has a large record that stays, and ends with one that the next object replaces.
    for index in range(3):
        for record in librdkafka.Record(b"%d" % index, bytes(700_000)), librdkafka.Record(b"replaced", b""):
            librdkafka.produce(site.bootstrap, topic.topic, [record])
        until("the upload", lambda: topic.offset(EARLIEST_LOCAL) == topic.offset())
    topic.configure({"min.compaction.lag.ms": "0"})

    def first_offset() -> int | None:
        return next((record.offset for batch in batches(topic.fetch(1)) for record in batch), None)

    until("compaction", lambda: first_offset() != 1)
    assert first_offset() == 2


@on(DIRECTORY, *SERVERS)
def test_the_objects_of_a_soft_deleted_topic_stay_until_it_is_purged(rig: Rig, site: Site) -> None:
    topic, other = (Topic(site, TIERED | {"file.delete.delay.ms": str(_HOUR_MS)}) for _ in range(2))
    written, kept = topic.fill(2500), other.fill(2500)
    topic.settle()
    other.settle()
    folder = topic.objects(rig.store)[0].rpartition("/")[0]
    site.cli.run(f"topic delete {topic.topic}")
    await_retention(site)
    site.cli.run(f"topic undelete {topic.topic}")
    assert topic.keys() == written
    site.cli.run(f"topic delete {topic.topic}")
    site.cli.run(f"topic purge {topic.topic} --yes")
    site.crash()
    until("the deletion of the objects", lambda: not rig.store.names(folder))
    assert other.keys() == kept


@pytest.mark.config("local.retention.ms")
def test_local_retention_rolls_the_first_segment_of_an_idle_topic(site: Site) -> None:
    topic = Topic(site, {"remote.storage.enable": "true", "local.retention.ms": "1"})
    keys = topic.fill(10, time=int(time.time() * 1000))
    until("the upload", lambda: topic.offset(EARLIEST_LOCAL) == 10)
    specs = "earliest-local", "latest-tiered"
    found = [site.cli.json(f"topic offsets {topic.topic} --spec {it}") for it in specs]
    assert ([it[0]["offset"] for it in found], topic.keys()) == ([10, 9], keys)


def test_a_timestamp_in_the_future_does_not_block_local_retention(rig: Rig) -> None:
    config = {"remote.storage.enable": "true", "local.retention.ms": "1"}
    config["message.timestamp.after.max.ms"] = str(1 << 62)
    topic = Topic(rig.start(brokers=1), PLAIN | config)
    written = topic.fill(1, time=1 << 43) + topic.fill(2500)
    topic.settle()
    assert topic.keys() == written
