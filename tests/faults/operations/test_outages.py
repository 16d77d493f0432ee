"""After a crash before any checkpoint, a replica that has lost records must not cost the others theirs.

See the guarantee `safe-truncation`.
"""

import shutil
import struct
from collections.abc import Callable

import pytest
from confluent_kafka import Producer, TopicPartition

from faults.operations.scenario import LIMIT_S, NO_LEADER, TOPIC, Scenario
from harness import topics
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

NEWER = [b"newer-%d" % number for number in range(100)]
#: The saved high watermark of such a log cannot overrule a leader. It only makes the truncation a possible loss.
WITHOUT_FSYNC = pytest.mark.parametrize("has_fsync", [False], ids=["without-fsync"])


@pytest.fixture
def has_fsync() -> bool:
    return True


@pytest.fixture
def run(start_cluster: Callable[..., OttlaProcesses], has_fsync: bool) -> Scenario:
    """Three crashed brokers, of which broker 1 was the last in sync. Its snapshot lacks `NEWER`."""
    flushing = {} if has_fsync else {"log.flush.interval.messages": "1000000"}
    cluster = start_cluster({"replica.high.watermark.checkpoint.interval.ms": "3600000"} | flushing, controllers=1)
    run = Scenario(cluster, min_isr=1)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce([b"first"])
    run.snapshot(1)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce(NEWER)
    run.acknowledged += [b"first", *NEWER]

    def has_saved_high_watermark(node: int) -> bool:
        entry = struct.pack(">iq", 0, len(run.acknowledged))
        return any(entry in file.read_bytes() for file in cluster.data_dir(node).glob("ottla-high-watermarks.*"))

    # Until the high watermarks are saved, followers cannot tell these records from writes in flight
    # (docs/internals/replication.md#crash-or-loss).
    until("the saved high watermarks", LIMIT_S, lambda: all(map(has_saved_high_watermark, (1, 2, 3))))
    cluster.kill(2, 3)
    client = topics.admin(run.bootstrap)
    until("an ISR of one", LIMIT_S, lambda: (found := topics.describe(client, TOPIC)) and list(found[0].isr) == [1])
    cluster.kill(1)
    return run


@pytest.mark.full
@pytest.mark.parametrize("has_fsync", [False, True])
def test_the_last_in_sync_replica_does_not_lead_without_its_directory(run: Scenario, has_fsync: bool) -> None:
    shutil.rmtree(run.cluster.data_dir(1) / f"{TOPIC}-0")
    run.cluster.restart(1)
    run.await_leader(NO_LEADER)
    run.cluster.restart(2, 3)
    if has_fsync:
        # Broker 1's saved high watermark proves a loss, and it may have acknowledged further records alone.
        run.elect_longest_log()
    run.assert_healed()


@pytest.mark.full
def test_a_leader_on_an_old_snapshot_does_not_overrule_the_saved_high_watermarks(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"])
    run.cluster.restart(2, 3)
    run.elect_longest_log()
    run.assert_healed()


def test_a_replica_with_a_longer_log_replaces_a_leader_on_an_old_disk_snapshot(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(1)
    run.await_leader(1)
    run.cluster.restart(2, 3)
    run.assert_healed()
    assert run.cli.attempt("stray list -o json").json == []


@pytest.mark.full
@WITHOUT_FSYNC
def test_records_overwritten_by_a_leader_on_an_old_snapshot_are_reported_and_importable(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"])
    run.cluster.restart(2, 3)
    run.acknowledged[1:] = [b"diverged"]
    run.assert_healed()

    health = run.cli.attempt("cluster health")
    assert health.code == 1 and "may have been acknowledged" in health.out, health
    assert "truncated offsets 1 to 100 of orders-0" in run.cli.attempt("cluster events").out
    assert any(run.cluster.metric(node, "ottla_broker_possible_loss_strays") for node in (2, 3))

    run.cli.run("stray import", TOPIC, "--as", "recovered", "--execute")
    topics.wait_in_sync(run.cluster, "recovered")
    assert [(record.offset, record.value) for record in LogReader(run.bootstrap, "recovered")] == [*enumerate(NEWER, 1)]
    run.cli.run("stray purge", TOPIC, "--execute")
    run.cli.run("cluster health --wait")


@pytest.mark.full
def test_followers_keep_records_whose_offsets_a_leader_on_an_old_snapshot_reused_and_deleted(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"] * 150)
    admin = topics.admin(run.bootstrap)
    (deletion,) = admin.delete_records([TopicPartition(TOPIC, 0, 120)]).values()
    deletion.result(LIMIT_S)
    run.cluster.restart(2, 3)
    assert "ottla stray list" in run.cli.attempt("cluster health --wait").out
    assert {stray["log_end_offset"] for stray in run.cli.attempt("stray list -o json").json} == {101}


@pytest.mark.full
def test_a_stray_log_is_deleted_once_its_records_are_past_retention(run: Scenario) -> None:
    for node in (1, 2):
        run.cluster.reconfigure(node, {"log.retention.check.interval.ms": "200"})
    run.cluster.restart(1)
    run.produce([b"later"] * 50)
    admin = topics.admin(run.bootstrap)
    (deletion,) = admin.delete_records([TopicPartition(TOPIC, 0, 120)]).values()
    deletion.result(LIMIT_S)
    run.cluster.restart(2)
    until("a stray", LIMIT_S, lambda: any(run.cluster.data_dir(2).glob("*-stray")))
    topics.configure(run.bootstrap, TOPIC, {"retention.ms": "1"})
    until("its expiry", LIMIT_S, lambda: not any(run.cluster.data_dir(2).glob("*-stray")))


@pytest.mark.full
def test_records_removed_without_a_comparison_after_two_replicas_were_restored_are_reported(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({"replica.high.watermark.checkpoint.interval.ms": "3600000"}, controllers=1)
    run = Scenario(cluster, min_isr=2)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce([b"first"])
    run.snapshot(1)
    run.snapshot(2)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce(NEWER)
    cluster.kill(3)
    client = topics.admin(run.bootstrap)
    until("an ISR of two", LIMIT_S, lambda: (found := topics.describe(client, TOPIC)) and len(found[0].isr) == 2)
    cluster.kill(1, 2)
    run.restore(1, 2)
    run.cluster.restart(1, 2)
    run.produce([b"diverged"] * 150)
    admin = topics.admin(run.bootstrap)
    (deletion,) = admin.delete_records([TopicPartition(TOPIC, 0, 120)]).values()
    deletion.result(LIMIT_S)
    run.cluster.restart(3)
    topics.wait_in_sync(cluster, TOPIC)
    assert "removed offsets 0 to 100 of orders-0 without comparing" in run.cli.attempt("cluster events").out


@pytest.mark.full
def test_undeleting_a_topic_from_a_broker_on_an_old_disk_snapshot_loses_nothing(run: Scenario) -> None:
    run.cluster.restart(1)
    run.cli.run("topic delete", TOPIC, "--yes")
    run.stop(1)
    # The snapshot gets the present registration, as if it had been taken since.
    registration = run.cluster.data_dir(1) / "ottla-registration"
    recorded = registration.read_bytes()
    run.restore(1)
    registration.write_bytes(recorded)
    run.cluster.restart(1)
    run.cli.run("topic undelete", TOPIC)
    run.cluster.restart(2, 3)
    run.assert_healed()


@pytest.mark.full
def test_a_damaged_log_is_kept_as_a_stray_after_re_replication_from_an_outdated_leader(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(2)
    run.stop(2)
    (segment,) = (run.cluster.data_dir(2) / f"{TOPIC}-0").glob("*.log")
    content = segment.read_bytes()
    segment.write_bytes(content[:16] + b"\xff" + content[17:] + b"torn")
    run.cluster.restart(1, 2)
    until("a report", LIMIT_S, lambda: run.logged(2, "records may be lost"))
    run.cluster.restart(3)
    until("bad health", LIMIT_S, lambda: "may have been acknowledged" in run.cli.attempt("cluster health").out)
    assert run.cli.attempt("cluster health").code == 1
    assert "had corrupt segments of orders-0" in run.cli.attempt("cluster events").out

    # The first batch is corrupt. One stray has the others, and one the whole file.
    until("two strays", LIMIT_S, lambda: len(run.cli.attempt("stray list -o json").json) == 2)
    run.cli.run("stray import", TOPIC, "--as", "recovered", "--execute")
    topics.wait_in_sync(run.cluster, "recovered")
    assert [record.value for record in LogReader(run.bootstrap, "recovered")] == NEWER
    rest = run.cli.attempt("stray import", TOPIC, "--as", "rest", "--execute")
    assert rest.code == 1 and "nothing that can be imported" in rest.err, rest


@pytest.mark.full
@WITHOUT_FSYNC
def test_an_incomplete_stray_import_fails_even_if_producers_write_the_missing_offsets(run: Scenario) -> None:
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"])
    run.cluster.restart(2, 3)
    run.acknowledged[1:] = [b"diverged"]
    run.assert_healed()
    for node in (2, 3):
        for segment in run.cluster.data_dir(node).glob("*-stray/*.log"):
            segment.write_bytes(segment.read_bytes().replace(NEWER[-1], b"x" * len(NEWER[-1])))
    producer = Producer({"bootstrap.servers": run.bootstrap, "allow.auto.create.topics": False,
                         "topic.metadata.refresh.interval.ms": 100})
    for value in NEWER:
        producer.produce("recovered", value)
    imported = run.cli.attempt("stray import", TOPIC, "--as", "recovered", "--execute")
    assert imported.code == 1 and "imported only up to offset" in imported.err, imported


@pytest.mark.full
@WITHOUT_FSYNC
def test_a_follower_does_not_truncate_until_it_has_disk_space_to_save_the_records(run: Scenario) -> None:
    reserves = ("ottla.produce.free.bytes.min", "ottla.replication.free.bytes.min")
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"])
    run.cluster.reconfigure(2, dict.fromkeys(reserves, str(1 << 60)))
    run.cluster.start_node(2)
    until("the failed copy", LIMIT_S, lambda: run.logged(2, "cannot keep a copy of records that the leader lacks"))
    run.cluster.kill(2)
    run.cluster.reconfigure(2, dict.fromkeys(reserves, "0"))
    run.cluster.restart(2, 3)
    run.acknowledged[1:] = [b"diverged"]
    run.assert_healed()
    assert any(NEWER[-1] in path.read_bytes() for path in run.cluster.data_dir(2).glob("*-stray/*.log"))
