"""Consumers with `client.rack` read from their rack, and miss no record when that replica goes away."""

from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from features.racks.layout import RACKS, metric, reassign
from harness import topics
from harness.groups import verdict
from harness.groups.group import Group
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.properties import SELECTOR
from harness.waiting import until

pytestmark = pytest.mark.full

PARTITIONS = 6
BYTES_OUT = "ottla_broker_bytes_out_total"
FOLLOWER_BYTES_OUT = "ottla_broker_follower_bytes_out_total"
SETTINGS = SELECTOR | {"group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1"}
CLIENTS = ["librdkafka", pytest.param("java", marks=pytest.mark.kafka_home)]


def start(start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    cluster = start_cluster(SETTINGS, only=RACKS)
    topics.create(cluster.bootstrap, "t", PARTITIONS)
    topics.wait_in_sync(cluster, "t")
    return cluster


def consume(stack: ExitStack, cluster: OttlaProcesses, workspace: Path, client: str) -> tuple[Group, SteadyLoad]:
    """Starts a consumer in the rack of broker 2, and a producer once the consumer has its partitions."""
    group = Group("g", cluster.bootstrap, "t", PARTITIONS, workspace, {"client.rack": "b"}, session_ms=45_000)
    stack.enter_context(group).start("member", group.new_host(), client)
    until("the assignment", 180, group.is_settled, poll_s=0.2)
    return group, stack.enter_context(SteadyLoad(cluster.bootstrap, "t", PARTITIONS, 100, client={"linger.ms": 50}))


def share_of(cluster: OttlaProcesses, node: int) -> float:
    """Returns the part of all consumed bytes that one broker has served."""
    return metric(cluster, node, BYTES_OUT) / sum(metric(cluster, other, BYTES_OUT) for other in cluster.broker_ids)


def check(group: Group, load: SteadyLoad) -> None:
    """Checks that the group has read each record once, in order and at its acknowledged offset."""
    load.finish()
    assert load.acks.errors + group.drain(len(load.acks)) + group.leave() == []
    report = verdict.read(group)
    places = dict(enumerate(zip(load.acks.partition, load.acks.offset, strict=True)))
    assert report.violations + verdict.unread(report, places) == []


@pytest.mark.parametrize("client", CLIENTS)
def test_a_consumer_reads_from_its_rack(
    start_cluster: Callable[..., OttlaProcesses], workspace: Path, client: str
) -> None:
    cluster = start(start_cluster)
    with ExitStack() as stack:
        group, load = consume(stack, cluster, workspace, client)
        assert group.drain(600) == []
        check(group, load)
    print(f"{client}: {share_of(cluster, 2):.1%} from its rack")
    assert share_of(cluster, 2) >= 0.95


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("fault", ["drain", "stop", "kill"])
def test_a_consumer_returns_to_the_leader_when_its_follower_goes_away(
    start_cluster: Callable[..., OttlaProcesses], workspace: Path, client: str, fault: str
) -> None:
    cluster = start(start_cluster)
    with ExitStack() as stack:
        group, load = consume(stack, cluster, workspace, client)
        assert group.drain(200) == []
        assert metric(cluster, 2, FOLLOWER_BYTES_OUT) > 0
        if fault == "drain":
            reassign(cluster, dict.fromkeys(range(PARTITIONS), (1, 3)))
            until("the drain", 60, lambda: not list(cluster.data_dir(2).glob("t-?")))
        else:
            getattr(cluster, fault)(2)
        # Both clients would return to the leader by themselves after five minutes.
        assert group.drain(len(load.acks) + 200) == []
        check(group, load)


def test_ottla_consume_reads_from_a_replica_in_its_rack(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start(start_cluster)
    with SteadyLoad(cluster.bootstrap, "t", PARTITIONS, 500) as load:
        until("records", 60, lambda: load.acks.acked >= 300)
    lines = cluster.cli.run("consume t --rack c --from-beginning --until-end").out.splitlines()
    assert sorted(int(line[:12]) for line in lines) == list(range(len(load.acks)))
    assert share_of(cluster, 3) >= 0.95
