"""A topic that names no replication factor gets three replicas, however early it was created."""

from pathlib import Path

from harness import tagged, topics
from harness.ottla import OttlaProcesses
from harness.waiting import until


def test_a_topic_of_the_first_broker_gets_three_replicas_once_the_others_have_joined(binary: Path) -> None:
    with OttlaProcesses(binary, brokers=1) as cluster:
        cluster.cli.run("topic create early --partitions 2")
        topics.create(cluster.bootstrap, "single", 2, replicas=1)
        written = tagged.write(cluster, "early", "before")
        cluster.add_broker(2, {})
        cluster.add_broker(3, {})
        admin = topics.admin(cluster.bootstrap)

        def in_sync(topic: str) -> list[int]:
            return [len(partition.isr) for partition in (topics.describe(admin, topic) or {}).values()]

        until("three replicas", 60, lambda: in_sync("early") == [3, 3])
        assert in_sync("single") == [1, 1]
        assert tagged.read(cluster, "early") == written
