"""`ottla broker decommission --force` on real processes (guarantee `safe-reassignment`)."""

from collections.abc import Callable

import pytest

from harness import tagged, topics
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = pytest.mark.full


def test_a_forced_decommission_lowers_the_replication_factor_of_a_topic_on_every_broker(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({"ottla.balancer.disk.percent.max": "100"}, controllers=1)
    cluster.cli.run("topic create wide -p 3 -r 3")
    cluster.cli.run("topic create narrow -p 3 -r 2")
    written = tagged.write(cluster, "wide", "before")
    assert "--force" in cluster.cli.run("broker decommission 3", code=1).err
    done = cluster.cli.run("broker decommission 3 --force --wait")
    assert "factor of wide is lowered to 2" in done.err and "narrow" not in done.err
    assert "can be stopped" in done.out
    client = topics.admin(cluster.bootstrap)

    def replicas() -> set[tuple[int, ...]]:
        described = topics.describe_all(client) or {}
        return {tuple(sorted(it.replicas)) for topic in described.values() for it in topic.values()}

    until("two replicas each", 30, lambda: replicas() == {(1, 2)})
    assert tagged.read(cluster, "wide") == written
