"""Memory while topics and groups with ever new names are created, used and deleted."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack

from bench.clients.pipelined import call_all
from bench.measurement import Measurement
from bench.run import Run
from harness import requests
from harness.codec import Client, Message
from harness.protocol.brokers import Brokers
from harness.protocol.partition import batch

#: Cycles that run at the same time, on the same connections.
_TOGETHER = 50
_SAMPLES = 10
#: A node remembers the ids of the last 100,000 deleted topics, in two images and a snapshot.
_BYTES_PER_CYCLE_MAX = 200
_SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "3"}
_LIMIT_S = 60


def measure(run: Run, *, cycles: int = 50_000) -> Iterator[Measurement]:
    """Measures whether a node's memory still grows in the second half of many cycles.

    In a cycle, a new idempotent producer writes to a new topic, a new group reads it and commits, and both are deleted.
    """
    cluster = run.start(_SETTINGS)
    brokers = Brokers(cluster)
    samples = []
    step = cycles // _SAMPLES
    for end in range(step, step * _SAMPLES + 1, step):
        for first in range(end - step, end, _TOGETHER):
            with ExitStack() as stack:
                clients = {node: stack.enter_context(Client(at)) for node, at in brokers.addresses.items()}
                _run(clients, [f"churn-{number}" for number in range(first, min(end, first + _TOGETHER))])
        samples.append([cluster.process(node).anonymous_bytes() for node in cluster.node_ids])
        yield Measurement(f"{end:,} cycles: largest node, anonymous MiB", max(samples[-1]) / 2**20)
    half = _SAMPLES // 2
    growth = max(max(sizes[half:]) - max(sizes[:half]) for sizes in zip(*samples, strict=True)) / (half * step)
    yield Measurement("growth in the second half, bytes per cycle", growth, hard_limit=_BYTES_PER_CYCLE_MAX)


def _run(clients: Mapping[int, Client], names: Sequence[str]) -> None:
    """Runs one cycle for each name."""
    def call(api: str, version: int, **fields: object) -> Message:
        return call_all([clients[1]], api, version, [fields])[0]

    topics = [dict(Name=name, NumPartitions=1, ReplicationFactor=3) for name in names]
    call("CreateTopics", 4, Topics=topics, timeoutMs=_LIMIT_S * 1000)
    described = call("Metadata", 4, Topics=[dict(Name=name) for name in names])["Topics"]
    leader_of = {topic["Name"]: topic["Partitions"][0]["LeaderId"] for topic in described}
    leaders = [clients[leader_of[name]] for name in names]
    producers = call_all(leaders, "InitProducerId", 1, [requests.init_producer(None)] * len(names))
    call_all(leaders, "Produce", 7, [
        requests.produce_batches(name, {0: batch(["value"], producer["ProducerId"], 0, 0, False)})
        for name, producer in zip(names, producers, strict=True)
    ])
    call_all(leaders, "Fetch", 11, [requests.fetch(name, SessionEpoch=0) for name in names])
    found = {row["Key"]: row["NodeId"] for row in call("FindCoordinator", 4, CoordinatorKeys=names)["Coordinators"]}
    _use_groups([clients[found[name]] for name in names], names)
    call("DeleteTopics", 3, TopicNames=names, TimeoutMs=_LIMIT_S * 1000)


def _use_groups(coordinators: Sequence[Client], names: Sequence[str]) -> None:
    member = dict(MemberId="member", InstanceId=None, RackId=None, SubscribedTopicRegex=None, ServerAssignor=None)
    for epoch in (0, -1):
        call_all(coordinators, "ConsumerGroupHeartbeat", 1, [
            dict(member, GroupId=name, MemberEpoch=epoch, RebalanceTimeoutMs=60_000, SubscribedTopicNames=[name])
            for name in names
        ])
    call_all(coordinators, "OffsetCommit", 7, [requests.commit(name, name) for name in names])
    call_all(coordinators, "DeleteGroups", 1, [dict(GroupsNames=[name]) for name in names])
