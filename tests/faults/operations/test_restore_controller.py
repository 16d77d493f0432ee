"""The section "Restoring a controller" of docs/operations/recovery.md: committed metadata survives.

See the guarantee `durable-metadata`.
"""

import shutil
from collections.abc import Callable

import pytest

from harness import topics
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

STALE = "ottla_controller_stale_store"
APPLIED = "kafka_controller_kafkacontroller_lastappliedrecordoffset"
LIMIT_S = 30


@pytest.fixture(params=[pytest.param(0, id="combined"), pytest.param(3, id="controller-only", marks=pytest.mark.full)])
def quorum(request: pytest.FixtureRequest, start_cluster: Callable[..., OttlaProcesses]) -> OttlaProcesses:
    """Three voters and three brokers."""
    return start_cluster(controllers=request.param)


def _voters(cluster: OttlaProcesses) -> list[int]:
    """Returns the ids of the voters, the active controller first."""
    active = until("an active controller", LIMIT_S, cluster.active_controller)
    return [active, *(node.id for node in cluster.nodes.values() if node.is_controller and node.id != active)]


def _back_up(cluster: OttlaProcesses, node: int) -> None:
    cluster.stop(node)
    shutil.copytree(cluster.data_dir(node), cluster.directory / "backup")
    start = len(cluster.log(node))
    cluster.restart(node)
    until("catching up", LIMIT_S, lambda: "the controller has caught up" in cluster.log(node)[start:])


def _restore(cluster: OttlaProcesses, node: int) -> None:
    shutil.rmtree(cluster.data_dir(node))
    shutil.copytree(cluster.directory / "backup", cluster.data_dir(node))
    cluster.start_node(node)


def _create_on_disk(cluster: OttlaProcesses, topic: str) -> None:
    """A broker that is killed before it has created its replica cannot tell that from a lost directory."""
    topics.create(cluster.bootstrap, topic, 1)
    running = filter(cluster.is_running, cluster.broker_ids)
    files = [cluster.data_dir(node) / f"{topic}-0/partition.metadata" for node in running]
    until("the replicas' directories", LIMIT_S, lambda: all(file.exists() and file.stat().st_size for file in files))


def test_a_restored_voter_catches_up_and_votes_again(quorum: OttlaProcesses) -> None:
    active, restored, other = _voters(quorum)
    _back_up(quorum, restored)
    _create_on_disk(quorum, "later")
    index = quorum.metric(active, APPLIED)
    until("replication", LIMIT_S, lambda: quorum.metric(restored, APPLIED) >= index)
    quorum.kill(active, restored, other)
    quorum.start_node(active)
    quorum.restart(other)
    _restore(quorum, restored)
    until("the catch-up", LIMIT_S, lambda: (quorum.metric(restored, APPLIED) or 0) >= index)
    until("its vote", LIMIT_S, lambda: quorum.metric(restored, STALE) == 0)
    topics.wait_in_sync(quorum, "later")
    assert all(map(quorum.is_running, quorum.node_ids))
    quorum.kill(other)
    topics.create(quorum.bootstrap, "needs-the-restored-voter", 1)


def test_a_restored_voter_and_a_lagging_one_wait_for_the_third(quorum: OttlaProcesses) -> None:
    complete, restored, lagging = _voters(quorum)
    _back_up(quorum, restored)
    quorum.stop(lagging)
    _create_on_disk(quorum, "later")
    quorum.kill(complete, restored)
    _restore(quorum, restored)
    quorum.start_node(lagging)
    with pytest.raises(LimitExceeded):
        until("an election without the new topic", 2, quorum.active_controller)
    until("the metric", LIMIT_S, lambda: quorum.metric(restored, STALE))
    quorum.wait_logged(restored, "store is an older copy", LIMIT_S)
    quorum.restart(complete)
    topics.wait_in_sync(quorum, "later")
    until("its vote", LIMIT_S, lambda: quorum.metric(restored, STALE) == 0)
