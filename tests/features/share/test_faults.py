"""Share state and dead letters through failovers, and the commands of `ottla group`. These run only on Ottla."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import topics
from harness.codec import errors
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.protocol import queues
from harness.protocol.brokers import GROUP, LIMIT_S, Brokers
from harness.protocol.partition import COMPACT, Partition
from harness.protocol.queues import ACCEPT, CONSENT, COPY_RECORD, DEAD_LETTERS, REJECT, RELEASE, Member, Queue
from harness.waiting import until

SETTINGS = queues.SETTINGS
pytestmark = pytest.mark.full


def _metric(brokers: Brokers, node: int, name: str) -> float | None:
    return brokers.cluster.metric(node, f"ottla_share_{name}")


def test_a_waiting_fetch_wakes_for_new_and_released_records(partition: Partition) -> None:
    member, other = Member(queue := Queue(partition, 1)), Member(queue)
    other.take()
    for wake, span in (lambda: queue.append(1), (1, 1, 1)), (lambda: other.acknowledge((0, 0, RELEASE)), (0, 0, 2)):
        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(member.poll, MaxWaitMs=10_000)
            assert other.poll() == []
            wake()
            assert waiting.result(5) == [span]


@pytest.mark.parametrize("copies_record", [True, False])
def test_dead_letters_have_headers_that_identify_the_original_record(
    brokers: Brokers, partition: Partition, copies_record: bool
) -> None:
    dead = queues.dead_letter_topic(brokers)
    configs = {DEAD_LETTERS: dead.topic, COPY_RECORD: str(copies_record).lower(), "share.delivery.count.limit": 2}
    member = Member(queue := Queue(partition, 3, configs=configs))
    member.take()
    assert member.poll((0, 2, REJECT, ACCEPT, RELEASE)) == [(2, 2, 2)]
    assert member.poll((2, 2, RELEASE)) == []
    until("archived records", LIMIT_S, lambda: queue.progress() == (3, 0))
    letters = [record for found in dead.stored_batches() for record in found]
    assert [[value.decode() for _, value in record.headers] for record in letters] == [
        [partition.topic, "0", "0", queue.group, "1", "Offset rejected by client."],
        [partition.topic, "0", "2", queue.group, "2", "Offset delivery count exceeded the threshold."],
    ]
    copied = [(b"k0", b"k0=v"), (b"k2", b"k2=v")]
    assert [(record.key, record.value) for record in letters] == (copied if copies_record else [(None, None)] * 2)


@pytest.mark.config("errors.deadletterqueue.group.enable")
@pytest.mark.parametrize(("config", "name", "reason"), [
    ({}, "dlq.closed", "lacks errors.deadletterqueue.group.enable=true"),
    (CONSENT | COMPACT, "dlq.compacted", "is compacted"),
])
def test_a_dead_letter_is_kept_until_a_valid_dead_letter_topic_exists(
    brokers: Brokers, partition: Partition, config: dict[str, str], name: str, reason: str
) -> None:
    """Kafka 4.4.0 drops the record."""
    unsuitable = queues.dead_letter_topic(brokers, config, name)
    member = Member(queue := Queue(partition, 1, configs={DEAD_LETTERS: name, COPY_RECORD: "true"}))
    member.take()
    assert not member.acknowledge((0, 0, REJECT))
    log = brokers.cluster.log_path(partition.leader())
    until("the reason", LIMIT_S, lambda: f"topic {name} {reason}" in log.read_text())
    assert (queue.progress()[0], unsuitable.read()) == (0, [])
    dead = queues.dead_letter_topic(brokers)
    assert not queues.alter_configs(queue.connect(), queue.group, {DEAD_LETTERS: dead.topic})
    assert until("the dead letter", LIMIT_S, dead.read) == ["k0=v"]


def test_a_record_deleted_before_its_dead_letter_is_written_gives_one_with_headers_only(
    brokers: Brokers, partition: Partition
) -> None:
    member = Member(queue := Queue(partition, 3, configs={DEAD_LETTERS: "dlq.late", COPY_RECORD: "true"}))
    member.take()
    assert not member.acknowledge((0, 2, REJECT))
    partition.delete_records(2)
    dead = queues.dead_letter_topic(brokers, name="dlq.late")
    until("the dead letters", LIMIT_S, lambda: dead.offset() == 3)
    letters = [record for found in dead.stored_batches() for record in found]
    assert [(it.headers[2][1], it.value) for it in letters] == [(b"0", None), (b"1", None), (b"2", b"k2=v")]
    until("archived records", LIMIT_S, lambda: queue.progress() == (3, 0))


def test_an_acquired_record_that_compaction_removes_gives_a_dead_letter_with_headers_only(brokers: Brokers) -> None:
    partition = Partition(brokers, COMPACT)
    dead = queues.dead_letter_topic(brokers)
    member = Member(Queue(partition, 3, configs={DEAD_LETTERS: dead.topic, COPY_RECORD: "true"}))
    member.take()
    partition.append("k0=new", "k2=new")
    partition.compact_until("compaction", lambda: len(partition.read()) == 3)
    assert not member.acknowledge((0, 2, REJECT))
    until("the dead letters", LIMIT_S, lambda: dead.offset() == 3)
    letters = [record for found in dead.stored_batches() for record in found]
    assert [(it.headers[2][1], it.value) for it in letters] == [(b"0", None), (b"1", b"k1=v"), (b"2", None)]


def test_rejecting_offsets_that_compaction_removed_earlier_writes_few_dead_letters(brokers: Brokers) -> None:
    partition = Partition(brokers, COMPACT)
    dead = queues.dead_letter_topic(brokers)
    partition.append("first=v", *["same=v"] * 99)
    partition.compact_until("compaction", lambda: len(partition.read()) == 2)
    member = Member(queue := Queue(partition, configs={DEAD_LETTERS: dead.topic}))
    member.take()
    assert not member.acknowledge((0, 99, REJECT))
    until("archived records", LIMIT_S, lambda: queue.progress()[0] >= 100)
    assert dead.offset() == 2 + 16


def test_a_rejected_dead_letter_is_not_copied_to_its_own_topic(brokers: Brokers) -> None:
    dead = queues.dead_letter_topic(brokers)
    member = Member(queue := Queue(dead, 1, configs={DEAD_LETTERS: dead.topic}))
    member.take()
    assert not member.acknowledge((0, 0, REJECT))
    until("the archived record", LIMIT_S, lambda: queue.progress()[0] == 1)
    assert dead.offset() == 1


def test_invalid_dead_letter_settings_are_rejected(partition: Partition) -> None:
    queue = Queue(partition)
    names = "__consumer_offsets", "dlq.a:b", "unprefixed"
    for invalid in *({DEAD_LETTERS: name} for name in names), {"ottla.share.dead.letter.topics": "a:b"}:
        assert queues.alter_configs(queue.connect(), queue.group, invalid) == {Code.INVALID_CONFIG}, invalid


def test_a_share_session_without_a_member_cannot_undo_an_offset_reset_or_a_deletion(partition: Partition) -> None:
    member = Member(queue := Queue(partition, 10))
    member.take()
    member.leave()
    assert not queue.reset(4)
    assert member.acknowledge((0, 9, ACCEPT)) == Code.NOT_LEADER_OR_FOLLOWER
    assert queue.progress() == (4, 6)
    assert not queue.delete()
    assert errors(member.send("ShareFetch")) == {Code.NOT_LEADER_OR_FOLLOWER}
    assert queue.progress() == (-1, -1)


def test_deleting_a_topic_deletes_its_share_group_state(brokers: Brokers) -> None:
    partition = Partition(brokers, {"file.delete.delay.ms": "500"})
    member = Member(queue := Queue(partition, 2, group="c"))  # This id belongs to partition 0 of the offsets topic.
    member.take()
    brokers.admin.delete_topics([partition.topic])[partition.topic].result(LIMIT_S)
    log = Partition(brokers, topic="__consumer_offsets")
    until("a tombstone", LIMIT_S, lambda: any(
        queue.topic_id in record.key and record.value is None for found in log.stored_batches() for record in found
    ))
    assert errors(member.send("ShareFetch")) == {Code.UNKNOWN_TOPIC_ID}


def test_a_share_session_with_too_many_unknown_partitions_is_closed(partition: Partition) -> None:
    member = Member(Queue(partition))
    for indexes, later in (range(256), Code.UNKNOWN_TOPIC_ID), ([256], Code.SHARE_SESSION_NOT_FOUND):
        topic = {"TopicId": b"u" * 16, "Partitions": [{"PartitionIndex": index} for index in indexes]}
        assert errors(member.send("ShareFetch", Topics=[topic])) == {Code.UNKNOWN_TOPIC_ID}
        assert errors(member.send("ShareFetch")) == {later}


def test_the_group_commands_work_on_share_groups(brokers: Brokers, partition: Partition) -> None:
    queue = Queue(partition, 10)
    cli = brokers.cluster.cli
    cli.run(f"group reset-offsets {queue.group} --share --topic {partition.topic} --to-offset=3 --execute -o json")
    member = Member(queue)
    assert member.take() == [(3, 9, 1)]
    assert not member.acknowledge((5, 6, ACCEPT))
    (row,) = cli.json("group describe", queue.group)[0]["partitions"]
    assert (row["committed_offset"], row["lag"]) == (3, 5)
    member.leave()
    cli.run("group reset-offsets -o json", queue.group, "--all-topics", "--shift-by=-1", "--execute")
    assert queue.progress() == (2, 8)
    (deleted,) = cli.json("group delete-offsets", queue.group, partition.topic, "--yes")
    assert [it["old_offset"] for it in deleted["partitions"]] == [2]
    assert queue.progress() == (-1, -1)


@pytest.mark.parametrize("victims", [(1,), (1, 2, 3)], ids=["leader", "all"])
def test_share_group_state_survives_a_broker_kill(
    start_cluster: Callable[..., OttlaProcesses], victims: tuple[int, ...]
) -> None:
    brokers = Brokers(cluster := start_cluster(SETTINGS))
    partition, dead = Partition(brokers), "dlq.jobs"
    latest = Member(Queue(partition, configs={"share.auto.offset.reset": "latest"}, group=brokers.key_on(1, GROUP)))
    assert latest.poll() == []
    configs = {DEAD_LETTERS: dead, COPY_RECORD: "true"}
    member = Member(queue := Queue(partition, 5, configs=configs, group=brokers.key_on(2, GROUP)))
    assert latest.take() == member.take() == [(0, 4, 1)]
    assert member.poll((0, 2, REJECT, ACCEPT, RELEASE)) == [(2, 2, 2)]
    assert (_metric(brokers, 1, "dead_letters_pending"), _metric(brokers, 1, "locked_records")) == (1, 8)
    cluster.kill(*victims)
    for step in (cluster.start_node, cluster.wait_ready):
        for node in victims:
            step(node)
    topics.wait_in_sync(cluster, partition.topic)
    assert Member(latest.queue).take() == [(0, 4, 1)], "Kafka 4.3 skips these records"
    assert Member(queue).take() == [(2, 2, 2), (3, 4, 1)]
    assert queue.progress() == (0, 4), "the rejected record waits for its dead-letter topic"
    queues.dead_letter_topic(brokers, name=dead)
    until("the dead letter", LIMIT_S, lambda: queue.progress() == (2, 3))
    assert Partition(brokers, topic=dead).read() == ["k0=v"]


def test_acquisition_locks_survive_a_coordinator_failover(start_cluster: Callable[..., OttlaProcesses]) -> None:
    brokers = Brokers(cluster := start_cluster(SETTINGS | {"group.share.max.share.sessions": "1"}))
    member = Member(queue := Queue(Partition(brokers), 2, group=brokers.key_on(2, GROUP)))
    member.take()
    assert errors(Member(queue).send("ShareFetch")) == {Code.SHARE_SESSION_LIMIT_REACHED}
    cluster.kill(2)
    assert not member.acknowledge((0, 1, ACCEPT))
    assert queue.progress() == (2, 0)


def test_commands_explain_a_wrong_group_type_or_config(brokers: Brokers, partition: Partition) -> None:
    cli = brokers.cluster.cli
    group = f"{partition.topic}-readers"
    reset = ("group", "reset-offsets", group, "--topic", partition.topic, "--to-earliest")
    notice = cli.run(*reset, "--execute").err
    assert notice == f"{group} is a new group for consumers; share consumers need --share\n"
    assert "is a classic group, not a share group" in cli.run(*reset, "--share", code=1).err
    error = cli.attempt("config set", f"group/{group}", "session.timeout.ms=50000").err
    assert "did you mean consumer.session.timeout.ms?" in error
