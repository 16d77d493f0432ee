"""Measures the memory of three nodes while topics and groups with ever new names are created, used and deleted.

In a round, a new idempotent producer writes to a new topic, a new group reads it and commits, and both are deleted.
The run fails if a node still grows during its second half.
"""

import argparse
import sys
from collections.abc import Mapping, Sequence
from contextlib import ExitStack

from features.transactions.brokers import Brokers
from features.transactions.partition import batch
from harness import requests, target
from harness.codec import Client, Message, errors
from harness.console import Console
from harness.ottla import OttlaProcesses
from harness.waiting import until

#: Rounds that run at the same time, on the same connections.
_TOGETHER = 50
_SAMPLES = 10
#: A node remembers the ids of the last 100,000 deleted topics, in two images and a snapshot.
_BYTES_PER_ROUND_MAX = 200
_SETTINGS = {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "3"}
_LIMIT_S = 60


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.churn", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--rounds", type=int, default=50_000, help="default: %(default)s")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console, samples, step = Console(), [], arguments.rounds // _SAMPLES
    with OttlaProcesses(arguments.binary, extra=_SETTINGS) as cluster:
        brokers = Brokers(cluster)
        for end in range(step, step * _SAMPLES + 1, step):
            for first in range(end - step, end, _TOGETHER):
                with ExitStack() as stack:
                    clients = {node: stack.enter_context(Client(at)) for node, at in brokers.addresses.items()}
                    _run(clients, [f"churn-{number}" for number in range(first, min(end, first + _TOGETHER))])
            samples.append([cluster.process(node).anonymous_bytes() for node in cluster.node_ids])
            console.step(f"{end:,} rounds: {', '.join(f'{size / 2**20:.1f}' for size in samples[-1])} anonymous MiB")
    half = _SAMPLES // 2
    growth = max(max(sizes[half:]) - max(sizes[:half]) for sizes in zip(*samples, strict=True)) / (half * step)
    console.step(f"growth in the second half: {growth:.0f} bytes a round (at most {_BYTES_PER_ROUND_MAX})")
    return int(growth > _BYTES_PER_ROUND_MAX)


def _run(clients: Mapping[int, Client], names: Sequence[str]) -> None:
    """Runs one round for each name."""
    def call(api: str, version: int, **fields: object) -> Message:
        return _call_all([clients[1]], api, version, [fields])[0]

    topics = [dict(Name=name, NumPartitions=1, ReplicationFactor=3) for name in names]
    call("CreateTopics", 4, Topics=topics, timeoutMs=_LIMIT_S * 1000)
    described = call("Metadata", 4, Topics=[dict(Name=name) for name in names])["Topics"]
    leader_of = {topic["Name"]: topic["Partitions"][0]["LeaderId"] for topic in described}
    leaders = [clients[leader_of[name]] for name in names]
    producers = _call_all(leaders, "InitProducerId", 1, [requests.init_producer(None)] * len(names))
    _call_all(leaders, "Produce", 7, [
        requests.produce_batches(name, {0: batch(["value"], producer["ProducerId"], 0, 0, False)})
        for name, producer in zip(names, producers, strict=True)
    ])
    _call_all(leaders, "Fetch", 11, [requests.fetch(name, SessionEpoch=0) for name in names])
    found = {row["Key"]: row["NodeId"] for row in call("FindCoordinator", 4, CoordinatorKeys=names)["Coordinators"]}
    _use_groups([clients[found[name]] for name in names], names)
    call("DeleteTopics", 3, TopicNames=names, TimeoutMs=_LIMIT_S * 1000)


def _use_groups(coordinators: Sequence[Client], names: Sequence[str]) -> None:
    member = dict(MemberId="member", InstanceId=None, RackId=None, SubscribedTopicRegex=None, ServerAssignor=None)
    for epoch in (0, -1):
        _call_all(coordinators, "ConsumerGroupHeartbeat", 1, [
            dict(member, GroupId=name, MemberEpoch=epoch, RebalanceTimeoutMs=60_000, SubscribedTopicNames=[name])
            for name in names
        ])
    _call_all(coordinators, "OffsetCommit", 7, [requests.commit(name, name) for name in names])
    _call_all(coordinators, "DeleteGroups", 1, [dict(GroupsNames=[name]) for name in names])


def _call_all(clients: Sequence[Client], api: str, version: int, messages: Sequence[Message]) -> list[Message]:
    """Sends each request on its client, repeats those that fail, and returns the responses."""
    def succeed(client: Client, fields: Message, response: Message) -> Message:
        if not errors(response):
            return response
        what = f"a better response to {api} than {response}"
        return until(what, _LIMIT_S, lambda: not errors(it := client.call(api, version, **fields)) and it)

    for client, fields in zip(clients, messages, strict=True):
        client.send(api, version, **fields)
    return list(map(succeed, clients, messages, [client.receive() for client in clients]))


if __name__ == "__main__":
    sys.exit(main())
