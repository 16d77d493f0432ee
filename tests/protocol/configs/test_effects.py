"""Observes the effect of each topic config in files, responses, offsets and metrics."""

import random
import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until
from protocol.configs.bench import Bench, Record, check, now_ms, rows

pytestmark = pytest.mark.full

SETTINGS = {"log.retention.check.interval.ms": "1000", "log.cleaner.backoff.ms": "100"}

_HOUR_MS = 3_600_000
_MESSAGE_TOO_LARGE, _NOT_ENOUGH_REPLICAS, _INVALID_TIMESTAMP, _INVALID_RECORD = 10, 19, 32, 87
_CREATE_TIME, _LOG_APPEND_TIME = 1, 2
_MIB = 1 << 20
#: The smallest segment size that Kafka allows, so that tests get several segments quickly.
_SMALL = {"segment.bytes": str(_MIB)}
_COMPACT = {"cleanup.policy": "compact"}


@pytest.fixture(params=["at-creation", "altered", "by-default"])
def bench(request: pytest.FixtureRequest, shared_cluster: OttlaProcesses) -> Iterator[Bench]:
    """Each test runs once for each way of setting a topic config."""
    bench = Bench(shared_cluster, way=request.param.replace("-", " "))
    yield bench
    bench.reset()


@pytest.mark.quick
def test_every_config_with_an_effect_is_tested_and_listed() -> None:
    used = {row[0] for row in rows("topic") if row[7] == "used"}
    sources = "".join(path.read_text() for path in Path(__file__).parents[2].rglob("test_*.py"))
    assert used <= set(re.findall(r'^@pytest\.mark\.config\("(.*)"\)$', sources, re.MULTILINE))
    readme = Path(__file__).with_name("README.md").read_text()
    assert [key for key in used if f"| `{key}` |" not in readme] == []


def never(label: str, seconds: float, condition: Callable[[], bool]) -> None:
    """Checks that `condition` stays false for `seconds`."""
    try:
        until(label, seconds, condition, poll_s=0.1)
    except LimitExceeded:
        return
    check(False, f"unexpected: {label}")


@pytest.mark.config("cleanup.policy")
def test_cleanup_policy_delete_removes_expired_segments(bench: Bench) -> None:
    topic = bench.topic({"cleanup.policy": "delete", "retention.bytes": str(2 * _MIB), **_SMALL})
    bench.fill(topic, [Record(100_000)] * 60)
    until("old segments are deleted", 20, lambda: bench.start_offset(topic) > 0)


def _update(key: bytes, hours_ago: int = 0) -> Record:
    """A keyed record that fills a small segment, so that the next one starts a new segment."""
    return Record(600_000, now_ms() - hours_ago * _HOUR_MS, key=key)


def _is_compacted_up_to(bench: Bench, topic: str, offset: int) -> None:
    """Waits until the first record has this offset, and checks that the cleaner leaves it there."""
    until(f"the first record is at {offset}", 30, lambda: bench.first(topic).offset() == offset, poll_s=0.1)
    never(f"the record at {offset} is removed", 2, lambda: bench.first(topic).offset() != offset)


@pytest.mark.config("min.cleanable.dirty.ratio")
def test_compaction_waits_for_min_cleanable_dirty_ratio(bench: Bench) -> None:
    topic = bench.topic({"min.cleanable.dirty.ratio": "0.7", **_COMPACT, **_SMALL})
    bench.fill(topic, [Record(key=b"a"), _update(b"a"), _update(b"a")])
    _is_compacted_up_to(bench, topic, 1)
    bench.fill(topic, [_update(b"b"), _update(b"c")])  # Two of three closed segments are dirty.
    _is_compacted_up_to(bench, topic, 1)
    bench.fill(topic, [_update(b"d")])  # Three of four closed segments are dirty.
    _is_compacted_up_to(bench, topic, 2)


@pytest.mark.config("min.compaction.lag.ms")
def test_records_younger_than_min_compaction_lag_ms_are_not_compacted(bench: Bench) -> None:
    topic = bench.topic({"min.compaction.lag.ms": str(_HOUR_MS), "min.cleanable.dirty.ratio": "0"} | _COMPACT | _SMALL)
    bench.fill(topic, [_update(b"a", hours_ago) for hours_ago in (2, 2, 0, 0, 0)])
    _is_compacted_up_to(bench, topic, 1)


@pytest.mark.config("max.compaction.lag.ms")
def test_records_past_max_compaction_lag_are_compacted_even_in_the_active_segment(bench: Bench) -> None:
    for hours_ago, first_offset in ((0, 0), (2, 1)):
        topic = bench.topic({"max.compaction.lag.ms": str(_HOUR_MS), **_COMPACT})
        bench.fill(topic, [Record(timestamp_ms=now_ms() - hours_ago * _HOUR_MS, key=b"a")] * 2)
        _is_compacted_up_to(bench, topic, first_offset)


@pytest.mark.config("delete.retention.ms")
def test_tombstones_expire_after_delete_retention_ms(bench: Bench) -> None:
    for retention_ms, first_offset in ((_HOUR_MS, 1), (100, 2)):
        topic = bench.topic({"delete.retention.ms": str(retention_ms), **_COMPACT, **_SMALL})
        bench.fill(topic, [_update(b"a"), Record(key=b"a", value=None), _update(b"b")])
        _is_compacted_up_to(bench, topic, first_offset)


@pytest.mark.config("compression.type")
def test_batches_are_stored_in_the_topics_codec(bench: Bench) -> None:
    def stored(codec: str) -> int:
        topic = bench.topic({"compression.type": codec})
        bench.fill(topic, [Record(100_000)])  # Highly compressible filler.
        (segment,) = bench.files(topic, ".log")
        return segment.stat().st_size

    check(stored("gzip") < 10_000, "compressed by the broker")
    check(stored("producer") > 100_000, "as the producer sent it")


def _size_at(bench: Bench, codec: str, level: str) -> int:
    """Returns the log size for text with long-distance repeats, which higher levels compress better."""
    topic = bench.topic({"compression.type": codec, f"compression.{codec}.level": level})
    noise = random.Random(3)
    words = [noise.randbytes(24).hex() for _ in range(400)]
    bench.fill(topic, [Record(0, value=" ".join(noise.choice(words) for _ in range(4_000)).encode())])
    (segment,) = bench.files(topic, ".log")
    return segment.stat().st_size


@pytest.mark.config("compression.gzip.level")
def test_higher_gzip_levels_give_smaller_logs(bench: Bench) -> None:
    low, high = _size_at(bench, "gzip", "1"), _size_at(bench, "gzip", "9")
    check(high < low, f"{low} bytes at level 1, {high} at level 9")


@pytest.mark.config("compression.zstd.level")
def test_higher_zstd_levels_give_smaller_logs(bench: Bench) -> None:
    low, high = _size_at(bench, "zstd", "-50"), _size_at(bench, "zstd", "19")
    check(high < low, f"{low} bytes at level -50, {high} at level 19")


@pytest.mark.config("file.delete.delay.ms")
def test_segment_files_are_deleted_only_after_file_delete_delay_ms(bench: Bench) -> None:
    def removed(delay_ms: int) -> str:
        topic = bench.topic({"file.delete.delay.ms": str(delay_ms), "retention.bytes": str(_MIB), **_SMALL})
        bench.fill(topic, [Record(100_000)] * 30)
        until("segments are deleted", 20, lambda: bench.start_offset(topic) > 0)
        return topic

    topic = removed(60_000)
    check(len(bench.files(topic, ".log.deleted")) > 0, "the files of deleted segments are kept for a while")
    never("files are deleted early", 3, lambda: not bench.files(topic, ".deleted"))
    topic = removed(500)
    until("the .deleted files are removed", 20, lambda: not bench.files(topic, ".deleted"))


@pytest.mark.config("flush.messages")
def test_flush_messages_decides_whether_a_write_is_synced_before_it_is_acknowledged(bench: Bench) -> None:
    topic = bench.topic({"flush.messages": "1"})
    before = bench.flushes(topic)
    for _ in range(10):
        bench.fill(topic, [Record()])
    check(bench.flushes(topic) >= before + 10, "acknowledged before a flush")
    topic = bench.topic({"flush.messages": "1000000"})
    before = bench.flushes(topic)
    for _ in range(10):
        bench.fill(topic, [Record()])
    check(bench.flushes(topic) < before + 5, "flushed before flush.messages was reached")


@pytest.mark.config("flush.ms")
def test_records_are_flushed_after_flush_ms(bench: Bench) -> None:
    topic = bench.topic({"flush.ms": str(_HOUR_MS), "flush.messages": "1000000"})
    before = bench.flushes(topic)
    bench.fill(topic, [Record()])
    never("flushed immediately", 2, lambda: bench.flushes(topic) > before)
    topic = bench.topic({"flush.ms": "300", "flush.messages": "1000000"})
    before = bench.flushes(topic)
    bench.fill(topic, [Record()])
    until("flushed after flush.ms", 10, lambda: bench.flushes(topic) > before)


@pytest.mark.config("index.interval.bytes")
def test_the_offset_index_has_one_entry_per_index_interval_bytes(bench: Bench) -> None:
    def filled(interval: int) -> str:
        topic = bench.topic({"index.interval.bytes": str(interval), "segment.ms": str(_HOUR_MS)})
        old = now_ms() - 2 * _HOUR_MS
        bench.fill(topic, [Record(1000, old)] * 100)
        bench.fill(topic, [Record(1000, now_ms())])  # Rolls the segment, which writes its index.
        return topic

    def entries(topic: str) -> int:
        return sum(index.stat().st_size for index in bench.files(topic, ".index")) // 8

    def indexed(topic: str) -> int:
        # Counts index entries plus each segment's first batch, which has no entry.
        return entries(topic) + len(bench.files(topic, ".log"))

    dense, sparse = filled(0), filled(50_000)
    until("an entry for every batch", 10, lambda: indexed(dense) == 101)
    until("an entry for every fifty batches", 10, lambda: 1 <= entries(sparse) <= 3)


@pytest.mark.config("max.message.bytes")
@pytest.mark.quick
def test_oversized_batches_are_rejected(bench: Bench) -> None:
    topic = bench.topic({"max.message.bytes": "2000"})
    check(bench.produce(topic, [Record(1000)]) == [], "a small batch is accepted")
    check(bench.produce(topic, [Record(3000)]) == [_MESSAGE_TOO_LARGE], "a large batch is rejected")
    topic = bench.topic({"max.message.bytes": "4000000"})
    check(bench.produce(topic, [Record(3_000_000)]) == [], "a batch above the default limit is accepted")


@pytest.mark.config("max.decompressed.message.bytes")
def test_oversized_records_of_compressed_batches_are_rejected(bench: Bench) -> None:
    topic = bench.topic({"max.decompressed.message.bytes": "2000", "compression.type": "gzip"})
    check(bench.produce(topic, [Record(1000)]) == [], "a small record is accepted")
    check(bench.produce(topic, [Record(3000)]) == [_INVALID_RECORD], "a large record is rejected")


@pytest.mark.config("message.timestamp.after.max.ms")
def test_future_timestamps_are_rejected(bench: Bench) -> None:
    future = Record(timestamp_ms=now_ms() + 2 * _HOUR_MS)
    topic = bench.topic({"message.timestamp.after.max.ms": str(_HOUR_MS)})
    check(bench.produce(topic, [future]) == [_INVALID_TIMESTAMP], "beyond the limit")
    topic = bench.topic({"message.timestamp.after.max.ms": str(3 * _HOUR_MS)})
    check(bench.produce(topic, [future]) == [], "within the limit")


@pytest.mark.config("message.timestamp.before.max.ms")
def test_old_timestamps_are_rejected(bench: Bench) -> None:
    past = Record(timestamp_ms=now_ms() - 2 * _HOUR_MS)
    topic = bench.topic({"message.timestamp.before.max.ms": str(_HOUR_MS)})
    check(bench.produce(topic, [past]) == [_INVALID_TIMESTAMP], "beyond the limit")
    topic = bench.topic({"message.timestamp.before.max.ms": str(3 * _HOUR_MS)})
    check(bench.produce(topic, [past]) == [], "within the limit")


@pytest.mark.config("message.timestamp.type")
@pytest.mark.quick
def test_records_get_the_log_append_time(bench: Bench) -> None:
    past = now_ms() - 2 * _HOUR_MS
    topic = bench.topic({"message.timestamp.type": "LogAppendTime"})
    bench.fill(topic, [Record(timestamp_ms=past)])
    kind, when = bench.first(topic).timestamp()
    check(kind == _LOG_APPEND_TIME and when > past + _HOUR_MS, f"the leader's time: {kind} {when}")
    topic = bench.topic({"message.timestamp.type": "CreateTime"})
    bench.fill(topic, [Record(timestamp_ms=past)])
    check(bench.first(topic).timestamp() == (_CREATE_TIME, past), "the producer's time")


@pytest.mark.config("min.insync.replicas")
def test_produce_is_rejected_below_min_isr(bench: Bench) -> None:
    strict = bench.topic({"min.insync.replicas": "3"}, replicas=3)
    bench.fill(strict, [Record()])
    stopped = next(broker for broker in bench.cluster.broker_ids if broker != bench.leader(strict))
    bench.cluster.stop(stopped)
    try:
        check(bench.produce(strict, [Record()]) == [_NOT_ENOUGH_REPLICAS], "rejected below the minimum ISR")
        lenient = bench.topic({"min.insync.replicas": "2"}, replicas=2)
        bench.fill(lenient, [Record()])
    finally:
        bench.cluster.restart(stopped)


@pytest.mark.config("preallocate")
def test_segments_are_preallocated(bench: Bench) -> None:
    size = 16 * _MIB

    def taken(preallocate: str) -> int:
        topic = bench.topic({"preallocate": preallocate, "segment.bytes": str(size)})
        bench.fill(topic, [Record()])
        (segment,) = bench.files(topic, ".log")
        check(segment.stat().st_size < 1000, "the file size excludes preallocated space")
        return segment.stat().st_blocks * 512

    check(taken("true") >= size, "the whole segment is allocated")
    check(taken("false") < _MIB, "only written data is allocated")


@pytest.mark.config("retention.bytes")
def test_segments_beyond_retention_bytes_are_deleted(bench: Bench) -> None:
    topic = bench.topic({"retention.bytes": str(2 * _MIB), **_SMALL})
    bench.fill(topic, [Record(100_000)] * 60)
    until("the oldest segments are deleted", 20, lambda: bench.start_offset(topic) >= 20)
    never("too many segments are deleted", 2, lambda: bench.start_offset(topic) > 45)
    topic = bench.topic({"retention.bytes": "-1", **_SMALL})
    bench.fill(topic, [Record(100_000)] * 30)
    never("a segment is deleted", 3, lambda: bench.start_offset(topic) > 0)


@pytest.mark.config("retention.ms")
@pytest.mark.quick
def test_segments_older_than_retention_ms_are_deleted(bench: Bench) -> None:
    old = [Record(100_000, now_ms() - 2 * _HOUR_MS)] * 30
    topic = bench.topic({"retention.ms": str(_HOUR_MS), **_SMALL})
    bench.fill(topic, [*old, Record()])
    until("old segments are deleted", 20, lambda: bench.start_offset(topic) >= 20)
    topic = bench.topic({"retention.ms": str(3 * _HOUR_MS), **_SMALL})
    bench.fill(topic, [*old, Record()])
    never("a segment is deleted", 3, lambda: bench.start_offset(topic) > 0)


@pytest.mark.config("segment.bytes")
@pytest.mark.quick
def test_a_segment_rolls_at_segment_bytes(bench: Bench) -> None:
    topic = bench.topic(_SMALL)
    bench.fill(topic, [Record(100_000)] * 35)
    sizes = [segment.stat().st_size for segment in bench.files(topic, ".log")]
    check(len(sizes) == 4 and all(900_000 < size <= _MIB for size in sizes[:-1]), f"sizes: {sizes}")


@pytest.mark.config("segment.index.bytes")
def test_a_segment_rolls_when_its_index_is_full(bench: Bench) -> None:
    dense = {"index.interval.bytes": "0"}
    topic = bench.topic({"segment.index.bytes": "120", **dense})
    bench.fill(topic, [Record()] * 40)
    indexes = [index.stat().st_size for index in bench.files(topic, ".index")]
    check(len(bench.files(topic, ".log")) >= 3 and max(indexes) <= 120, f"indexes: {indexes}")
    topic = bench.topic({"segment.index.bytes": "10000", **dense})
    bench.fill(topic, [Record()] * 40)
    check(len(bench.files(topic, ".log")) == 1, "one segment")


@pytest.mark.config("segment.ms")
def test_a_segment_rolls_at_segment_ms(bench: Bench) -> None:
    topic = bench.topic({"segment.ms": "60000"})
    now = now_ms()
    bench.fill(topic, [Record(timestamp_ms=now), Record(timestamp_ms=now + 59_000)])
    check(len(bench.files(topic, ".log")) == 1, "younger")
    bench.fill(topic, [Record(timestamp_ms=now + 61_000)])
    check(len(bench.files(topic, ".log")) == 2, "older")


@pytest.mark.config("segment.jitter.ms")
def test_jitter_spreads_segment_roll_times(bench: Bench) -> None:
    def rolled(jitter_ms: int) -> int:
        count = 16
        topic = bench.topic({"segment.ms": str(_HOUR_MS), "segment.jitter.ms": str(jitter_ms)}, partitions=count)
        now = now_ms()
        for when in (now, now + _HOUR_MS // 2):
            bench.fill(topic, [Record(timestamp_ms=when, partition=number) for number in range(count)])
        return sum(len(bench.files(topic, ".log", number)) > 1 for number in range(count))

    check(rolled(0) == 0, "no segment rolls early without jitter")
    found = rolled(_HOUR_MS)
    check(0 < found < 16, f"some segments roll early with jitter: {found} of 16")


@pytest.mark.config("unclean.leader.election.enable")
def test_an_out_of_sync_replica_is_elected_only_with_unclean_leader_election_enabled(bench: Bench) -> None:
    key = "unclean.leader.election.enable"
    first, second = bench.cluster.broker_ids[:2]
    least = {"min.insync.replicas": "1"}
    topic = bench.topic({key: "true", **least}, replicas=(first, second))
    careful = bench.at_creation().topic({key: "false", **least}, replicas=(first, second))
    bench.cluster.kill(second)
    for name in (topic, careful):
        until("only the first replica is in sync", 30, lambda name=name: bench.in_sync(name) == (first,))
        bench.fill(name, [Record()])
    bench.cluster.kill(first)
    bench.cluster.restart(second)
    until("the out-of-sync replica is elected", 30, lambda: bench.leader(topic) == second)
    check(bench.leader(careful) is None, "an unclean election happened although it is disabled")
    bench.cluster.restart(first)
    until("the in-sync replica is elected", 30, lambda: bench.leader(careful) == first)
