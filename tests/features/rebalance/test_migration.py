"""A group under load moves to the consumer protocol (KIP-848) and back, and loses its coordinator on the way."""

from collections.abc import Callable
from pathlib import Path

import pytest

from harness import topics
from harness.groups import java, verdict
from harness.groups.events import Kind
from harness.groups.group import CONSUMER_PROTOCOL, Group, server_timeouts
from harness.load import SteadyLoad
from harness.local import LocalCluster
from harness.protocol.brokers import GROUP, Brokers
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.isolated(), pytest.mark.targets()]

NAME, PARTITIONS, LIMIT_S = "migration", 12, 60


@pytest.mark.parametrize("assignor", ["range", "cooperative-sticky"])
def test_a_group_migrates_to_the_consumer_protocol_and_back_across_coordinator_failovers(
    start_cluster: Callable[..., LocalCluster], workspace: Path, assignor: str
) -> None:
    java.classes()  # Compile before any time limit runs.
    cluster = start_cluster(server_timeouts(30_000) | {"offsets.topic.num.partitions": "1"})
    topics.create(cluster.bootstrap, NAME, PARTITIONS)

    def settle(group_type: str) -> None:
        group.settle(LIMIT_S)
        assert f"{group_type} protocol" in cluster.cli.run("group describe", NAME).out

    with (
        Group(NAME, cluster.bootstrap, NAME, PARTITIONS, workspace, session_ms=30_000) as group,
        SteadyLoad(cluster.bootstrap, NAME, PARTITIONS, 20) as load,
    ):
        host, classic = group.new_host(), {"partition.assignment.strategy": assignor}
        old = []
        # From its second rebalance on, librdkafka's cooperative-sticky assignor has user data in its assignments.
        for number in range(2):
            old.append(group.start(f"old-{number}", host, config=classic))
            settle("classic")
        new = []
        for member, client in zip(old, ("librdkafka", "java"), strict=True):
            group.close(member)
            new.append(group.start(client, host, client, CONSUMER_PROTOCOL))
            settle("consumer")
            _fail_over(cluster, group)
        for member, group_type in zip(new, ("consumer", "classic"), strict=True):
            group.start(f"after-{member.name}", host, config=classic)
            settle("consumer")
            group.close(member)
            settle(group_type)
        load.finish()
        violations = group.drain(len(load.acks)) + group.leave()
    reading = verdict.read(group)
    assert not violations + reading.violations + verdict.unread(reading, load.acks.places())
    assert reading.lost == 0


def _fail_over(cluster: LocalCluster, group: Group) -> None:
    """Kills the coordinator. Every member must go on committing, with no change of its assignment.

    See the guarantee `groups-stabilize`.
    """
    moves = [member.moved_at for member in group.present]
    victim = Brokers(cluster).coordinator(group.name, GROUP)
    later = cluster.kill(victim) + 3  # Three heartbeat intervals.

    def all_committed() -> bool:
        group.update()
        return all(any(e.kind == Kind.COMMITTED and e.at > later for e in m.events) for m in group.present)

    until("commits of all members", LIMIT_S, all_committed, poll_s=0.2)
    cluster.restart(victim)
    for topic in (NAME, "__consumer_offsets"):
        topics.wait_in_sync(cluster, topic)
    group.update()
    assert [member.moved_at for member in group.present] == moves
