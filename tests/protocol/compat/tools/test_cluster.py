"""Tests the Kafka tools that describe the cluster."""

import json
import re

import pytest

from harness import topics
from harness.assertions import contains, equal
from harness.names import unique
from protocol.compat.cases import World
from protocol.compat.librdkafka import produce
from protocol.compat.tools import rejected, tool

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]


@pytest.mark.quick
def test_broker_api_versions(world: World) -> None:
    versions = tool(world, "broker-api-versions")
    contains(versions, ["Produce(0): ", "Fetch(1): ", "ApiVersions(18): "], "api versions")
    equal(len(re.findall(r"\(id: [123] rack", versions)), 3, "brokers")


def test_cluster_id_and_endpoints(world: World) -> None:
    contains(tool(world, "cluster", "cluster-id"), ["Cluster ID: "], "cluster-id")
    endpoints = tool(world, "cluster", "list-endpoints")
    for port in (address.rpartition(":")[2] for address in world.bootstrap.split(",")):
        contains(endpoints, [port], "list-endpoints")
    tool(world, "cluster", "list-endpoints", "--include-fenced-brokers")


@pytest.mark.needs("UnregisterBroker")
def test_cluster_unregister_of_an_unknown_broker(world: World) -> None:
    contains(rejected(world, "cluster", "unregister", "--id", "77"), ["77"], "the error")


def test_features_describe(world: World) -> None:
    described = tool(world, "features", "describe")
    contains(described, ["Feature: metadata.version", "FinalizedVersionLevel: "], "features")


def test_metadata_quorum_describe(world: World) -> None:
    status = tool(world, "metadata-quorum", "describe", "--status")
    contains(status, ["ClusterId:", "LeaderId:", "LeaderEpoch:", "HighWatermark:", "CurrentVoters:"], "--status")
    rows = tool(world, "metadata-quorum", "describe", "--replication").splitlines()
    statuses = sorted(row.split()[-1] for row in rows if re.match(r"\d", row))
    equal(statuses, ["Follower", "Follower", "Leader"], "--replication")


def test_log_dirs_describe(world: World) -> None:
    topic = unique("ld")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x" * 100] * 10)
    printed = tool(world, "log-dirs", "--describe", "--topic-list", topic).splitlines()
    (line,) = [line for line in printed if line.startswith("{")]
    found = json.loads(line)
    equal(sorted(broker["broker"] for broker in found["brokers"]), [1, 2, 3], "brokers")
    for broker in found["brokers"]:
        (partition,) = broker["logDirs"][0]["partitions"]
        equal((partition["partition"], partition["size"] > 1000), (f"{topic}-0", True), "the partition")


def test_kafkas_client_compatibility_test_passes(world: World) -> None:
    topic = unique("cct")
    topics.create(world.bootstrap, topic, 1)
    supported = ("offsets-for-times", "cluster-id", "idempotent-producer", "describe-configs", "create-topics")
    arguments = [word for name in supported for word in (f"--{name}-supported", "true")]
    arguments += ["--expect-record-too-large-exception", "false", "--num-cluster-nodes", "3", "--topic", topic]
    arguments += ["--describe-acls-supported", "true"]
    tool(world, "client-compatibility-test", *arguments)


@pytest.mark.needs("DescribeProducers")
def test_transactions_describe_producers(world: World) -> None:
    topic = unique("tp")
    topics.create(world.bootstrap, topic, 1)
    produce(world, topic, [b"x"] * 3, **{"enable.idempotence": True})
    described = tool(world, "transactions", "describe-producers", "--topic", topic, "--partition", "0")
    equal(len(described.splitlines()), 2, f"a heading and one producer:\n{described}")
