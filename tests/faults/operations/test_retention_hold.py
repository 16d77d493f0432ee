"""Metadata that went back in time deletes nothing until an operator agrees (guarantee `no-unrequested-deletion`)."""

import shutil
import time

import pytest

from harness import http, topics
from harness.cli import Cli
from harness.clients import librdkafka
from harness.logread import LogReader
from harness.ottla import OttlaProcesses, Start
from harness.quorum import RELEASE, recover, release_retention
from harness.waiting import until

pytestmark = pytest.mark.full

HELD = "ottla_broker_retention_held"
LIMIT_S = 30
RECORDS = 10
#: With these settings a broker deletes records within `DELETION_S`, unless it holds them.
PROMPT = {"log.retention.check.interval.ms": "100", "log.cleaner.backoff.ms": "100"}
DELETION_S = 3
#: The topics, each with the config that deletes its records and the one that keeps them.
TOPICS = {
    "expiring": ("retention.ms=100", "retention.ms=-1"),
    "compacted": ("cleanup.policy=compact", "cleanup.policy=delete"),
}


def create_topics(cluster: OttlaProcesses) -> None:
    """Creates the topics with the configs that delete."""
    for topic, (deletes, _) in TOPICS.items():
        cluster.cli.run(f"topic create {topic} -p 1 --config {deletes} --config max.compaction.lag.ms=100")


def keep_records(cluster: OttlaProcesses) -> None:
    """Changes the topics so that they keep their records, and writes some with one key."""
    for topic, (_, keeps) in TOPICS.items():
        cluster.cli.run(f"config set topic/{topic} {keeps}")
        records = [dict(key=b"key", value=b"value")] * RECORDS
        librdkafka.send(librdkafka.idempotent(cluster.bootstrap), topic, records)


def counts(cluster: OttlaProcesses) -> list[int]:
    return [len(list(LogReader(cluster.bootstrap, topic))) for topic in TOPICS]


def assert_held(cluster: OttlaProcesses, reason: str) -> None:
    for topic in TOPICS:
        topics.wait_in_sync(cluster, topic)
    time.sleep(DELETION_S)
    assert counts(cluster) == [RECORDS, RECORDS]
    health = cluster.cli.run("cluster health", code=1).out
    assert reason in health and RELEASE in health
    for broker in cluster.broker_ids:
        assert f"MiB on broker {broker}" in health
        assert cluster.metric(broker, HELD) == 1


def assert_released(cluster: OttlaProcesses) -> None:
    until("retention and compaction", LIMIT_S, lambda: counts(cluster) == [0, 1], poll_s=0.2)
    assert_not_held(cluster)


def assert_not_held(cluster: OttlaProcesses) -> None:
    cluster.cli.run("cluster health --wait 30s")
    assert {cluster.metric(broker, HELD) for broker in cluster.broker_ids} == {0}


def back_up(cluster: OttlaProcesses, *nodes: int) -> None:
    for node in nodes:
        cluster.stop(node)
        shutil.rmtree(cluster.directory / f"backup-{node}", ignore_errors=True)
        shutil.copytree(cluster.data_dir(node), cluster.directory / f"backup-{node}")
    for node in nodes:
        cluster.start_node(node)
    cluster.cli.run("cluster health --wait 30s")


def restore(cluster: OttlaProcesses, *nodes: int) -> None:
    for node in nodes:
        shutil.rmtree(cluster.data_dir(node))
        shutil.copytree(cluster.directory / f"backup-{node}", cluster.data_dir(node))


@pytest.mark.parametrize("brokers", ["killed", "running"])
def test_each_restore_of_the_controllers_needs_its_own_release(start_cluster: Start, brokers: str) -> None:
    cluster = start_cluster(PROMPT | {"ottla.restore.retention.hold": "false"}, brokers=2, controllers=1)
    create_topics(cluster)
    back_up(cluster, 101)
    for _ in range(2):
        keep_records(cluster)
        cluster.kill(101, *(cluster.broker_ids if brokers == "killed" else ()))
        restore(cluster, 101)
        cluster.start_node(101)
        if brokers == "running":
            assert [cluster.wait_for_exit(broker, LIMIT_S) for broker in cluster.broker_ids] == [3, 3]
        cluster.restart(*cluster.broker_ids)
        assert_held(cluster, "the controllers have lost metadata")
        release_retention(cluster)
        assert_released(cluster)
        # The next backup has this release, and empty topics.
        cluster.cli.run("config set topic/compacted cleanup.policy=delete")
        end = librdkafka.written(cluster.bootstrap, "compacted")
        cluster.cli.run(f"topic delete-records -y compacted --before-offset {end}")
        cluster.cli.run("config set topic/compacted cleanup.policy=compact")
        back_up(cluster, 101)


def test_a_restored_majority_needs_one_release_even_if_a_broker_returns_later(start_cluster: Start) -> None:
    cluster = start_cluster(PROMPT, brokers=3, controllers=3)
    create_topics(cluster)
    back_up(cluster, 101, 102)
    keep_records(cluster)
    cluster.kill(*cluster.node_ids)
    restore(cluster, 101, 102)
    shutil.rmtree(cluster.data_dir(103))
    for node in (101, 102, 103):
        cluster.start_node(node)
    cluster.restart(1, 2)
    time.sleep(DELETION_S)
    assert counts(cluster) == [RECORDS, RECORDS]
    assert [cluster.metric(broker, HELD) for broker in (1, 2)] == [1, 1]
    release_retention(cluster)
    cluster.restart(3)
    assert_released(cluster)


def test_a_quorum_recovery_holds_retention_across_restarts(start_cluster: Start) -> None:
    cluster = start_cluster(PROMPT, brokers=1, controllers=3)
    create_topics(cluster)
    release_retention(cluster)
    cluster.cli.run("cluster health --wait 30s")
    cluster.stop(103)
    keep_records(cluster)
    cluster.kill(1, 101, 102)
    for node in (101, 102):
        shutil.rmtree(cluster.data_dir(node))
    advice = recover(cluster, 103, "--execute")
    cluster.start()
    cluster.roll(1)
    assert_held(cluster, "the controller quorum was recovered")
    assert RELEASE in advice
    release_retention(cluster)
    assert_released(cluster)


def test_a_clone_holds_retention_and_its_console_says_so(start_cluster: Start) -> None:
    cluster = start_cluster(PROMPT, brokers=1, controllers=1)
    create_topics(cluster)
    back_up(cluster, 101)
    keep_records(cluster)
    cluster.kill(1, 101)
    restore(cluster, 101)
    for node in cluster.node_ids:
        cluster.reconfigure(node, {"cluster.id": "staging"})
        Cli(cluster.binary).run("clone --execute --config", cluster.config_path(node))
    cluster.start()
    assert_held(cluster, "the cluster is a clone")
    assert RELEASE in http.get(cluster.nodes[1].http, "/")[1]
    release_retention(cluster)
    assert_released(cluster)


def test_a_deleted_topic_of_restored_metadata_is_not_purged_before_the_release(start_cluster: Start) -> None:
    cluster = start_cluster(PROMPT, brokers=1, controllers=1)

    def deleted() -> list[str]:
        return [row["topic"] for row in cluster.cli.json("topic list --deleted")]

    cluster.cli.run("topic create before --config file.delete.delay.ms=8000")
    cluster.cli.run("topic delete -y before")
    back_up(cluster, 101)
    cluster.cli.run("topic undelete before")
    cluster.kill(1, 101)
    restore(cluster, 101)
    cluster.start()
    cluster.cli.run("topic create after --config file.delete.delay.ms=9000")
    cluster.cli.run("topic delete -y after")
    until("the purge of the later deletion", LIMIT_S, lambda: "after" not in deleted(), poll_s=0.5)
    assert deleted() == ["before"]
    release_retention(cluster)
    until("the purge", LIMIT_S, lambda: not deleted(), poll_s=0.5)


def test_one_restored_controller_of_three_or_a_kill_of_all_nodes_holds_nothing(start_cluster: Start) -> None:
    cluster = start_cluster(PROMPT, brokers=2, controllers=3)
    create_topics(cluster)
    back_up(cluster, 103)
    keep_records(cluster)
    for restored in ((), (103,)):
        cluster.kill(*cluster.node_ids)
        restore(cluster, *restored)
        cluster.start()
        assert_not_held(cluster)
        assert counts(cluster) == [RECORDS, RECORDS]
