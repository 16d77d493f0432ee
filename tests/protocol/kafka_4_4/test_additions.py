"""Kafka 4.4's tools, Streams and share consumer use their new options on three nodes."""

import gzip
import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from harness import kafka, requests, topics
from harness.authorized import AuthorizedNode
from harness.batches import batch_of
from harness.clients.web_console import Site
from harness.codec import Client, errors
from harness.codes import Code
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.protocol import queues
from harness.protocol.brokers import GROUP, LIMIT_S, Brokers
from harness.protocol.partition import Partition
from harness.protocol.streams_group import join_request
from harness.requests import DENIED, Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.full

SETTINGS = queues.SETTINGS | {
    "errors.deadletterqueue.auto.create.topics.enable": "true", "group.streams.initial.rebalance.delay.ms": "0",
    "group.streams.assignors": "sticky", "log.remote.copy.lag.ms": "0",
}
_CONFIG_COMMAND = "org.apache.kafka.tools.ConfigCommand"
Tool = Callable[..., str]


@pytest.fixture(scope="module")
def brokers(shared_cluster: OttlaProcesses) -> Brokers:
    return Brokers(shared_cluster)


@pytest.fixture
def tool(shared_cluster: OttlaProcesses) -> Tool:
    """Runs `kafka-NAME.sh` of Kafka 4.4."""

    def run(name: str, line: str, stdin: str | None = None) -> str:
        server = "--bootstrap-server", shared_cluster.bootstrap
        script = [f"kafka-{name}.sh"] if name != "configs" else ["kafka-run-class.sh", _CONFIG_COMMAND]
        return kafka.tool(kafka.kafka_4_4_home(), *script, *server, *line.split(), stdin=stdin)

    return run


@pytest.mark.kafka_4_4_home
def test_the_cluster_reports_kafka_4_4_and_accepts_its_config_keys(shared_cluster: OttlaProcesses, tool: Tool) -> None:
    assert "unknown key" not in shared_cluster.log(1)
    assert re.search(r"metadata.version.*FinalizedVersionLevel: 4.4-IV2", tool("features", "describe"))
    tool("features", "upgrade --release-version 4.4")
    tool("topics", "--create --topic new --config remote.copy.lag.ms=0 --config max.decompressed.message.bytes=999")
    assert "max.decompressed.message.bytes=999" in tool("configs", "--describe --topic new")


@pytest.mark.kafka_4_4_home
def test_a_rejected_record_reaches_a_new_dead_letter_topic(brokers: Brokers, tool: Tool) -> None:
    source = Partition(brokers).topic
    options = "client.rack=a partitioner.rack.aware=true bootstrap.resolve.timeout.ms=5000 compression.type=zstd"
    tool(
        "console-producer",
        f"--topic {source} --command-property " + options.replace(" ", " --command-property "),
        "bad\n",
    )
    configs = f"share.auto.offset.reset=earliest,{queues.DEAD_LETTERS}=dlq.new,{queues.COPY_RECORD}=true"
    tool("configs", f"--alter --group workers --add-config {configs}")
    assert "bad" in tool("console-share-consumer", f"--topic {source} --group workers --reject --max-messages 1")
    letter = tool(
        "console-consumer", "--topic dlq.new --from-beginning --max-messages 1 --formatter-property print.headers=true"
    )
    assert f"__dlq.errors.topic:{source}" in letter and letter.endswith("\tbad\n")


@pytest.mark.kafka_4_4_home
def test_streams_counts_exactly_once_and_shows_its_topology(brokers: Brokers, tool: Tool, workspace: Path) -> None:
    cluster = brokers.cluster
    for topic in ("words", "counts"):
        topics.create(cluster.bootstrap, topic, partitions=1)
    Partition(brokers, topic="words").append("a", "b", "a")
    tool(
        "configs",
        "--alter --group counter --add-config streams.assignor.name=sticky,streams.rack.aware.assignment.tags=zone",
    )
    settings = f"""
        bootstrap.servers={cluster.bootstrap} application.id=counter state.dir={workspace} group.protocol=streams
        processing.guarantee=exactly_once_v2 enable.transactional.statestores=true client.tag.zone=a
        default.interactive.query.isolation.level=READ_COMMITTED statestore.cache.max.bytes=0
    """
    command = [
        kafka.kafka_4_4_home() / "bin/kafka-run-class.sh",
        Path(__file__).with_name("Counts.java"),
        *settings.split(),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, env=os.environ | kafka.QUICK_JVM):
        until(
            "the counts", 2 * LIMIT_S, lambda: Partition(brokers, topic="counts").read() == ["a=1", "b=1", "a=2"], 0.2
        )
        site = Site(cluster.nodes[1].http)
        page = site.wait("groups/topology?id=counter", "stores: totals")
        assert page.texts(".topology h2") == ["Subtopology 0", "Subtopology 1"]
        assert "(topic: counts)" in tool("streams-groups", "--describe --group counter --topology")


def test_the_console_limits_the_size_of_a_streams_topology_page(brokers: Brokers) -> None:
    join = join_request("large", "m", [dict(SourceTopics=[Partition(brokers).topic])])
    with Client(brokers.addresses[brokers.coordinator("large", GROUP)]) as client:
        until("the member", LIMIT_S, lambda: not errors(client.call("StreamsGroupHeartbeat", 1, **join)))
        for ids, text in (["x" * 30_000], "Subtopology x"), ([""] * 5000, "Too large to draw"):
            description = dict(Subtopologies=[dict(SubtopologyId=it) for it in ids])
            update = dict(GroupId="large", MemberId="m", TopologyDescription=description)
            client.succeed("StreamsGroupTopologyDescriptionUpdate", 0, **update)
            assert len(Site(brokers.cluster.nodes[1].http).wait("groups/topology?id=large", text).text) < 10_000


def test_the_decompressed_size_of_a_record_is_limited(brokers: Brokers) -> None:
    partition = Partition(brokers, {"max.decompressed.message.bytes": "1000"})
    for sizes, is_compressed, expected in (
        ([900] * 5, True, Code.NONE), ([900, 1100], True, Code.INVALID_RECORD), ([100_000], True, Code.INVALID_RECORD),
        ([1100], False, Code.NONE),
    ):
        plain = batch_of([bytes(size) for size in sizes])
        compressed = batch_of([b""] * len(sizes), attributes=1, records=gzip.compress(plain.records))
        assert partition.produce((compressed if is_compressed else plain).encode())["ErrorCode"] == expected, sizes
    recompressing = Partition(brokers, {"max.decompressed.message.bytes": "1000", "compression.type": "gzip"})
    assert recompressing.produce(batch_of([bytes(1100)]).encode())["ErrorCode"] == Code.INVALID_RECORD


def test_an_acl_applies_to_a_range_of_ip_addresses(request: pytest.FixtureRequest, binary: Path) -> None:
    with running(AuthorizedNode("processes", binary), request.session) as node:
        node.ensure_topic("t")
        allow, deny = acl("allow", Op.READ, Kind.TOPIC, "t"), acl("allow", Op.READ, Kind.TOPIC, "t", deny=True)
        node.set_acls(allow | {"Host": "127.0.1.0/24"}, deny | {"Host": "::ffff:127.0.1.128/121"})
        for source, is_allowed in ("127.0.1.5", True), ("127.0.1.200", False), ("127.0.2.5", False):
            response = node.connect("allow", source=source).call("Fetch", 12, **requests.fetch("t"))
            assert errors(response) == (set() if is_allowed else {DENIED[Kind.TOPIC]}), source


def test_creating_a_missing_dead_letter_topic_needs_the_create_permission(
    request: pytest.FixtureRequest, binary: Path
) -> None:
    settings = {"errors.deadletterqueue.auto.create.topics.enable": "true"}
    with running(AuthorizedNode("processes", binary, settings), request.session) as node:
        topic_id, member = node.ensure_topic("t"), dict(GroupId="g", MemberId="m")
        node.retry("FindCoordinator", 1, dict(Key="g"))
        node.set_acls(acl("allow", Op.ALL, Kind.GROUP, "g"), acl("allow", Op.WRITE, Kind.TOPIC, "dlq.t"))
        naming = requests.set_config(32, "g", queues.DEAD_LETTERS, "dlq.t")
        node.connect("allow").succeed("IncrementalAlterConfigs", 1, **naming)
        node.admin.succeed("Produce", 12, **requests.produce("t"))
        node.retry("AlterShareGroupOffsets", 0, dict(GroupId="g", Topics=[dict(TopicName="t", Partitions=[{}])]))
        rows = [dict(TopicId=topic_id, Partitions=[{}])]
        node.admin.succeed("ShareFetch", 2, **member, MaxRecords=1, MaxBytes=1 << 20, Topics=rows)
        rows[0]["Partitions"] = [dict(AcknowledgementBatches=[dict(AcknowledgeTypes=[queues.REJECT])])]
        node.admin.succeed("ShareAcknowledge", 2, **member, ShareSessionEpoch=1, Topics=rows)
        node.wait_logged(1, "lacks CREATE on topic dlq.t", 20)
        node.admin.succeed("CreateAcls", 3, Creations=[acl("allow", Op.CREATE, Kind.TOPIC, "dlq.t")])
        until("the topic", 20, lambda: not errors(node.admin.call("Metadata", 12, Topics=[dict(Name="dlq.t")])))
