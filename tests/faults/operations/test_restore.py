"""docs/operations/backup.md#restoring-a-copy: a stale data directory must not win.

See the guarantee `stale-disks-detected`.
"""

import shutil

import pytest

from faults.operations.scenario import LIMIT_S, METADATA, NO_LEADER, TOPIC, Begin
from harness import quorum, topics
from harness.waiting import until

STALE = "ottla_broker_stale_directories_total"
REFUSED = "ottla_broker_truncations_refused_total"
ROLES = [pytest.param(1, id="broker-only"), pytest.param(0, id="combined", marks=pytest.mark.full)]


@pytest.mark.parametrize("controllers", ROLES)
def test_a_broker_restored_from_a_backup_waits_for_the_up_to_date_replica(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    run.back_up(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore_partitions(1)
    run.cluster.restart(1, 3)
    run.await_leader(NO_LEADER)
    run.cluster.restart(2)
    run.assert_healed()
    assert [run.cluster.metric(node, STALE) for node in (1, 2, 3)] == [1, 0, 0]
    assert run.cluster.metric(3, REFUSED) == 0, "broker 1 never led"
    assert run.logged(1, "log directory is an older copy")


@pytest.mark.parametrize("controllers", ROLES)
def test_a_leader_restored_from_a_disk_snapshot_loses_its_leadership(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    run.snapshot(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore_partitions(1)
    run.cluster.restart(1, 3)
    until("a refused truncation", LIMIT_S, lambda: run.cluster.metric(3, REFUSED))
    run.await_leader(NO_LEADER)
    run.cluster.restart(2)
    run.assert_healed()
    assert run.logged(3, "leader lacks committed records")


@pytest.mark.full
def test_a_leader_whose_partition_directory_was_removed_loses_its_leadership(begin: Begin) -> None:
    run = begin()
    run.stop(3, 2, 1)
    shutil.rmtree(run.cluster.data_dir(1) / f"{TOPIC}-0")
    run.cluster.restart(1)
    run.cluster.restart(2, 3)
    run.assert_healed()


def test_one_command_elects_the_longest_of_stale_logs(begin: Begin) -> None:
    run = begin()
    for node in (1, 2, 3):
        run.back_up(node)
        run.replicate(10)
    run.stop(3, 2, 1)
    run.restore(1, 2, 3)
    run.cluster.restart(1, 2, 3)
    run.elect_longest_log()
    del run.acknowledged[30:]
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize("keep", ["longest", "restored"])
def test_an_operator_can_choose_the_leader_among_diverged_logs(begin: Begin, keep: str) -> None:
    run = begin(min_isr=1)
    run.snapshot(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore(1)
    run.cluster.restart(1)
    run.produce([b"diverged"])
    run.cluster.restart(2, 3)
    run.await_leader(NO_LEADER)
    if keep == "longest":
        run.elect_longest_log()
    else:
        run.stop(2, 3)
        run.elect_longest_log()
        run.cluster.restart(2, 3)
        run.acknowledged[10:] = [b"diverged"]
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize(
    ("controllers", "node"), [(1, 1), (0, 1), (3, 101)], ids=["broker-only", "combined", "controller-only"]
)
def test_one_node_of_a_running_cluster_can_be_restored_from_a_backup(begin: Begin, controllers: int, node: int) -> None:
    run = begin(controllers)
    run.back_up(node)
    run.replicate(100)
    topics.create(run.bootstrap, "created-later", 1)
    address = run.cluster.address(3)
    before = until("the voters", LIMIT_S, lambda: quorum.voters(address)).get(node)
    run.stop(node)
    run.restore(node)
    if before:
        shutil.rmtree(run.cluster.data_dir(node) / METADATA)
    run.cluster.restart(node)
    if before:
        until("a new voter", LIMIT_S, lambda: quorum.voters(address).get(node, before) != before)
    topics.wait_in_sync(run.cluster, "created-later")
    # Stop another node, so that the quorum or the minimum ISR depends on the restored one.
    topics.wait_in_sync(run.cluster, TOPIC)
    run.stop(node + 1)
    run.produce([b"without one"])
    run.acknowledged.append(b"without one")
    client = topics.admin(run.bootstrap)
    client.delete_topics(["created-later"], operation_timeout=LIMIT_S)["created-later"].result(LIMIT_S)
    run.cluster.restart(node + 1)
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize("controllers", ROLES)
def test_the_whole_cluster_can_be_restored_from_backups_of_its_disks(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    nodes = run.cluster.node_ids
    run.back_up(*nodes)
    run.replicate(100)
    run.stop(*nodes)
    run.restore(*nodes)
    run.cluster.restart(*nodes)
    del run.acknowledged[10:]
    run.assert_healed()
    assert [run.cluster.metric(node, STALE) for node in (1, 2, 3)] == [0, 0, 0]


@pytest.mark.full
def test_kills_during_startup_do_not_make_a_data_directory_look_stale(begin: Begin) -> None:
    run = begin()
    run.stop(3, 2, 1)
    file = run.cluster.data_dir(1) / "ottla-registration"
    seen = {file.read_bytes()}
    for _ in range(10):
        run.cluster.start_node(1)
        until("a new registration", LIMIT_S, lambda: file.read_bytes() not in seen, poll_s=0.001)
        run.cluster.kill(1)
        seen.add(file.read_bytes())
    run.cluster.restart(1)
    run.await_leader(1)
    assert run.cluster.metric(1, STALE) == 0
