"""Tests reassignment, leader election and unregistration with Kafka's tools, and their error codes."""

import json
import re
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from confluent_kafka import ElectionType, TopicPartition

from harness import kafka, topics
from harness.assertions import contains, equal
from harness.clients.moves import Moves, Tool
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

INVALID_REPLICA_ASSIGNMENT, NO_REASSIGNMENT_IN_PROGRESS, UNKNOWN_TOPIC_OR_PARTITION = 39, 85, 3
ELECTION_NOT_NEEDED = 84


def _home(world: World) -> Path:
    if world.kafka_home is None:
        pytest.skip("KAFKA_HOME is not set")
    return world.kafka_home


def _tool(world: World, name: str, *arguments: str) -> str:
    address = ("--bootstrap-server", world.bootstrap)
    # kafka-features requires --bootstrap-server before the subcommand.
    line = (*address, *arguments) if name == "features" else (*arguments, *address)
    return kafka.tool(_home(world), f"kafka-{name}.sh", *line)


def _topic(world: World, *assignment: tuple[int, ...]) -> str:
    topic = unique("moves")
    topics.assign(world.bootstrap, topic, assignment)
    topics.wait_in_sync(world.cluster, topic)
    return topic


def test_a_generated_plan_is_executed_verified_and_listed(world: World) -> None:
    tool = Tool(_home(world), world.bootstrap)
    topic = _topic(world, (1, 2), (2, 1))
    with TemporaryDirectory() as directory:
        names = Path(directory) / "topics.json"
        names.write_text(json.dumps({"version": 1, "topics": [{"topic": topic}]}))
        shape = ("--topics-to-move-json-file", str(names), "--broker-list", "3", "--generate")
        equal("replication factor" in _rejected(world, *shape), True, "one broker cannot hold two replicas")
        shape = ("--topics-to-move-json-file", str(names), "--broker-list", "2,3", "--generate")
        proposed = json.loads(_tool(world, "reassign-partitions", *shape).strip().splitlines()[-1])
    plan = {row["partition"]: tuple(row["replicas"]) for row in proposed["partitions"]}
    equal(sorted({broker for replicas in plan.values() for broker in replicas}), [2, 3], "brokers of the plan")
    contains(tool.execute(topic, plan), ["Successfully started partition reassignments"], "--execute")
    until("reassignments complete", 60, lambda: tool.verify(topic, plan)[1] == 0, poll_s=0.5)
    Moves(world.bootstrap, topic).check(plan)
    contains(tool.list(), ["No partition reassignments found."], "--list")
    contains(tool.cancel(topic, plan), ["None of the specified partition moves are active."], "--cancel")


def _rejected(world: World, *arguments: str) -> str:
    try:
        _tool(world, "reassign-partitions", *arguments)
    except RuntimeError as error:
        return str(error)
    raise AssertionError(f"{arguments} was accepted")


def test_invalid_reassignments_return_kafka_error_codes(world: World) -> None:
    topic = _topic(world, (1, 2), (2, 3))
    moves = Moves(world.bootstrap, topic)

    def code(replicas: tuple[int, ...] | None, partition: int = 0, name: str = topic) -> int:
        rejected = Moves(world.bootstrap, name).alter({partition: replicas})
        return int(re.findall(r"\d+", rejected.get(partition, "0"))[0])

    equal(code(None), NO_REASSIGNMENT_IN_PROGRESS, "nothing to cancel")
    for bad in ((), (1, 1), (1, 99), (1, -1)):
        equal(code(bad), INVALID_REPLICA_ASSIGNMENT, f"replicas {bad}")
    equal(code((1,), 7), UNKNOWN_TOPIC_OR_PARTITION, "no such partition")
    equal(code((1,), 0, unique("none")), UNKNOWN_TOPIC_OR_PARTITION, "no such topic")
    moves.check({0: (1, 2), 1: (2, 3)})
    # Partitions are validated independently, and reordering replicas completes without copying data.
    rejected = moves.alter({0: (2, 1), 1: (9,)})
    equal(sorted(rejected), [1], "refused")
    moves.check({0: (2, 1), 1: (2, 3)})


def test_leaders_are_elected_on_request(world: World) -> None:
    topic = _topic(world, (1, 2, 3))
    client = topics.admin(world.bootstrap)

    def elect(kind: ElectionType) -> int | None:
        asked = [TopicPartition(topic, 0)]
        errors = client.elect_leaders(kind, asked).result(40)
        error = errors[TopicPartition(topic, 0)]
        return error.code() if error else None

    equal(elect(ElectionType.PREFERRED), ELECTION_NOT_NEEDED, "broker 1 is already the leader")
    equal(elect(ElectionType.UNCLEAN), ELECTION_NOT_NEEDED, "the partition has a leader")
    moves = Moves(world.bootstrap, topic)
    moves.start({0: (3, 2, 1)})
    moves.check({0: (3, 2, 1)})
    equal(elect(ElectionType.PREFERRED), None, "3 is preferred now")
    until("broker 3 is the leader", 20, lambda: (topics.describe(client, topic) or {})[0].leader == 3)


def test_the_election_tool_handles_one_or_all_partitions(world: World) -> None:
    topic = _topic(world, (2, 1))
    moves = Moves(world.bootstrap, topic)
    moves.start({0: (1, 2)})
    moves.check({0: (1, 2)})
    shape = ("--election-type", "preferred", "--topic", topic, "--partition", "0")
    contains(_tool(world, "leader-election", *shape), ["Successfully completed leader election"], "elected")
    contains(_tool(world, "leader-election", *shape), ["Valid replica already elected"], "not needed")
    _tool(world, "leader-election", "--election-type", "preferred", "--all-topic-partitions")


def test_feature_updates_and_unregistration_behave_as_in_kafka(world: World) -> None:
    described = _tool(world, "features", "describe")
    contains(described, ["Feature: metadata.version", "Feature: eligible.leader.replicas.version"], "describe")
    _tool(world, "features", "upgrade", "--feature", "eligible.leader.replicas.version=1")
    for arguments in (("upgrade", "--feature", "metadata.version=999"), ("upgrade", "--feature", "no.such=1")):
        try:
            _tool(world, "features", *arguments)
        except RuntimeError:
            continue
        raise AssertionError(f"{arguments} was accepted")
    try:
        output = _tool(world, "cluster", "unregister", "--id", "77")
    except RuntimeError as error:
        output = str(error)
    contains(output, ["77"], "unregister")
