"""Tests the Kafka tools for reassignment, leader election and replica verification."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from harness import kafka, topics
from harness.assertions import contains, equal
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World
from protocol.compat.librdkafka import produce
from protocol.compat.tools import tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@contextmanager
def _file(content: object) -> Iterator[str]:
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory) / "plan.json"
        path.write_text(json.dumps(content))
        yield str(path)


@pytest.mark.needs("ElectLeaders")
@pytest.mark.quick
def test_kafka_leader_election_elects_leaders(world: World) -> None:
    topic = unique("le")
    topics.create(world.bootstrap, topic, 2)
    election = ("--election-type", "preferred")
    output = tool(world, "leader-election", *election, "--topic", topic, "--partition", "0")
    contains(output, [f"{topic}-0"], "one partition")
    with _file({"partitions": [{"topic": topic, "partition": 1}]}) as plan:
        contains(tool(world, "leader-election", *election, "--path-to-json-file", plan), [f"{topic}-1"], "a file")
    tool(world, "leader-election", *election, "--all-topic-partitions")


@pytest.mark.needs("AlterPartitionReassignments")
def test_kafka_reassign_partitions_moves_replicas(world: World) -> None:
    topic = unique("rp")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x" * 1000] * 50)
    plan = {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [2, 1]}]}
    with _file(plan) as path:
        given = ("--reassignment-json-file", path)
        contains(tool(world, "reassign-partitions", *given, "--execute"), ["Successfully started"], "--execute")

        def completed() -> bool:
            return "is completed" in tool(world, "reassign-partitions", *given, "--verify")

        until("the reassignment completes", 30, completed)
        tool(world, "reassign-partitions", *given, "--cancel")
    found = topics.wait_in_sync(world.cluster, topic)
    equal(found[0].replicas, (2, 1), "replicas")
    contains(tool(world, "reassign-partitions", "--list"), ["No partition reassignments found"], "--list")


@pytest.mark.needs("AlterPartitionReassignments")
def test_kafka_reassign_partitions_moves_replicas_with_a_throttle(world: World) -> None:
    topic = unique("rp")
    topics.create(world.bootstrap, topic, 1)
    before = topics.wait_in_sync(world.cluster, topic)[0].replicas
    plan = {"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": list(before[1:])}]}
    with _file(plan) as path:
        command = ("reassign-partitions", "--reassignment-json-file", path)
        contains(tool(world, *command, "--execute", "--throttle", "50000000"), ["throttle"], "--execute --throttle")
        until("the throttle is removed", 30, lambda: "Clearing topic-level" in tool(world, *command, "--verify"))
    equal(topics.wait_in_sync(world.cluster, topic)[0].replicas, before[1:], "replicas")


def test_reassign_partitions_proposes_a_plan(world: World) -> None:
    topic = unique("rp")
    topics.create(world.bootstrap, topic, 2)
    with _file({"version": 1, "topics": [{"topic": topic}]}) as path:
        given = ("--topics-to-move-json-file", path, "--broker-list", "1,2,3", "--generate")
        printed = tool(world, "reassign-partitions", *given)
    plans = [json.loads(line) for line in printed.splitlines() if line.startswith("{")]
    equal([len(plan["partitions"]) for plan in plans], [2, 2], "partitions of the current and the proposed plan")


def test_kafka_replica_verification_finds_the_replicas_in_sync(world: World) -> None:
    topic = unique("rv")
    topics.create(world.bootstrap, topic, 2)
    produce(world, topic, [b"x"] * 100)
    topics.wait_in_sync(world.cluster, topic)
    arguments = ("--broker-list", world.bootstrap, "--topics-include", topic, "--report-interval-ms", "500")
    # This tool runs until it is killed, so it cannot use the shared JVM.
    if world.kafka_home is None:
        pytest.skip("KAFKA_HOME is not set")
    command = [str(world.kafka_home / "bin/kafka-replica-verification.sh"), *arguments]
    environment = {**os.environ, **kafka.QUICK_JVM}
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environment) as process:
        assert process.stdout is not None
        try:
            reports = (line for line in process.stdout if "max lag is" in line)
            lags = [re.findall(r"max lag is (\d+) for partition", next(reports)) for _ in range(2)]
        finally:
            process.kill()
    equal(lags, [["0"], ["0"]], "lags in two reports")
