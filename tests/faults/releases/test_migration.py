"""Directories below the oldest level change only once every controller runs this build, and survive kills then."""

import os
import random
import shutil
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from faults.releases import state
from faults.releases.archive import BUCKET, Archive, ReleaseCluster, archives
from faults.releases.checks import assert_opened_whole, assert_state
from faults.releases.workload import ORDERS
from harness import topics
from harness.bucket.rig import Site
from harness.levels import FINALIZED, OLDEST, gauge
from harness.ottla import Launch
from harness.refusals import snapshot
from harness.releases import release_binary
from harness.shim import Shim
from harness.waiting import until

_STORE = "__cluster_metadata"
_KILLS = 6


def _below_the_oldest_level(case: str, quick: str = "") -> list[object]:
    """Returns the archives of one case. Only that of the release `quick` is in the quick tier."""
    return [
        pytest.param(archive, id=str(archive), marks=[] if archive.release == quick else [pytest.mark.full])
        for archive in archives() if archive.case == case and archive.level and archive.level < OLDEST
    ]


@pytest.mark.parametrize("archive", _below_the_oldest_level("power-cut", quick="0.4.0"))
def test_a_majority_waits_for_a_stopped_controller(unpacked: ReleaseCluster, archive: Archive) -> None:
    before = _files(unpacked, 1, 2, 3)
    check = [unpacked.binary, "server", "--check", "--config", unpacked.config_path(1)]
    assert "cannot be undone" in subprocess.run(check, capture_output=True, text=True, check=True).stderr
    _start_and_see_them_wait(unpacked, 1, 2)
    assert _files(unpacked, 1, 2, 3) == before
    unpacked.restart(3)
    assert_opened_whole(unpacked, archive)


@pytest.mark.parametrize("archive", _below_the_oldest_level("power-cut-single", quick="0.3.0"))
def test_a_log_that_was_away_during_the_migration_gets_its_journaled_records(
    unpacked: ReleaseCluster, archive: Archive
) -> None:
    log, away = unpacked.data_dir(1) / f"{ORDERS}-0", unpacked.directory / "away"
    log.rename(away)
    for _ in range(2):
        unpacked.start_node(1)
        until("the node serves", 30, lambda: unpacked.is_serving(1))
        assert f"{ORDERS}-0" in unpacked.cli.run("cluster health", code=1).out
        unpacked.stop(1)
    shutil.rmtree(log, ignore_errors=True)
    away.rename(log)
    unpacked.start_node(1)
    until("the node serves", 30, lambda: unpacked.is_serving(1))
    unpacked.cli.run("topic elect-leaders --all --unclean -y")
    unpacked.cli.run("cluster health --wait 30s")
    partition = f"{ORDERS}-0"
    found = state.observe(Site(unpacked))["partitions"][partition]
    assert found == archive.expected["state"]["partitions"][partition]
    until("the old journal is removed", 30, lambda: all(
        path.suffix == ".wal" for path in unpacked.data_dir(1).glob("ottla-journal.*")
    ))


@pytest.mark.parametrize("store", ["lost", "damaged"])
@pytest.mark.parametrize("archive", _below_the_oldest_level("stop", quick="0.3.0"))
def test_a_controller_without_a_usable_store_lets_the_others_migrate(
    unpacked: ReleaseCluster, archive: Archive, store: str
) -> None:
    if store == "lost":
        shutil.rmtree(unpacked.data_dir(3))
        # It must first learn the ids of the others, which wait for it.
        servers = ",".join(f"{node.host}:{node.controller_port}" for node in unpacked.nodes.values())
        unpacked.reconfigure(3, {"controller.quorum.voters": "", "controller.quorum.bootstrap.servers": servers})
    else:
        (unpacked.data_dir(3) / _STORE / "CURRENT").write_text("junk\n")
    unpacked.start()
    unpacked.cli.run("cluster health --wait 1m")
    assert_state(unpacked, archive.expected["state"])


@pytest.mark.parametrize("archive", _below_the_oldest_level("stop", quick="0.4.0"))
def test_waiting_controllers_accept_each_others_stored_passwords(unpacked: ReleaseCluster, archive: Archive) -> None:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule"
    logins = {1: ("alice", "alice-secret"), 2: ("bob", "new-secret"), 3: ("alice", "alice-secret")}
    for node, (user, password) in logins.items():
        unpacked.reconfigure(node, {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            "sasl.mechanism.controller.protocol": "SCRAM-SHA-512", "super.users": "User:ANONYMOUS;User:alice;User:bob",
            "listener.name.controller.scram-sha-512.sasl.jaas.config":
                f'{module} required username="{user}" password="{password}";',
        })
    unpacked.start()
    unpacked.cli.run("cluster health --wait 1m")
    assert gauge(unpacked, 1, FINALIZED) > archive.level


@pytest.mark.timeout(3 * 3600)  # The first run compiles the release.
@pytest.mark.parametrize("third", ["stopped", "old"])
@pytest.mark.parametrize("archive", _below_the_oldest_level("power-cut"))
def test_the_release_can_return_until_every_controller_has_run_this_build(
    binary: Path, unpacked: ReleaseCluster, archive: Archive, third: str
) -> None:
    old = Launch(binary=release_binary(binary, archive.release))
    before = _files(unpacked, 1, 2)
    if third == "old":
        unpacked.launch[3] = old
        unpacked.start_node(3)
    _start_and_see_them_wait(unpacked, 1, 2)
    unpacked.stop(1)
    unpacked.kill(2)
    after = _files(unpacked, 1, 2)
    # The old node may write to the bucket.
    assert after == before if third == "stopped" else _without_bucket(after) == _without_bucket(before)

    unpacked.launch = dict.fromkeys(unpacked.node_ids, old)
    unpacked.restart(*(node for node in unpacked.node_ids if not unpacked.is_running(node)))
    for topic in ("__consumer_offsets", "__transaction_state", "_schemas", *archive.expected["state"]["topics"]):
        topics.wait_in_sync(unpacked, topic)
    assert_state(unpacked, archive.expected["state"])
    assert gauge(unpacked, 1, FINALIZED) == archive.level

    unpacked.kill(*unpacked.node_ids)
    unpacked.launch.clear()
    for node in unpacked.node_ids:
        unpacked.log_path(node).rename(unpacked.directory / f"before-{node}.log")
    unpacked.start()
    assert_opened_whole(unpacked, archive)


@pytest.mark.parametrize(
    "archive", [*_below_the_oldest_level("power-cut-single", quick="0.2.0"), *_below_the_oldest_level("power-cut")]
)
def test_the_migration_survives_kills(unpacked: ReleaseCluster, archive: Archive) -> None:
    """Each kill comes after a random number of changes to one node's files. Slow syncs keep those changes apart."""
    seed = int(os.environ.get("OTTLA_SEED", random.getrandbits(32)))
    print(f"OTTLA_SEED={seed}")
    rng = random.Random(seed)
    slow = Shim(unpacked.directory, unpacked.directory).slow_disk(latency_us=3000, per_second=1000)
    unpacked.launch = dict.fromkeys(unpacked.node_ids, slow)
    for kill in range(_KILLS):
        for node in unpacked.node_ids:
            unpacked.start_node(node)
        # The first kill is aimed at the controllers, and the others at the brokers.
        _await_changes(unpacked, rng.choice(unpacked.node_ids), rng.randint(1, 12), in_store=kill == 0)
        assert all(map(unpacked.is_running, unpacked.node_ids))
        unpacked.kill(*unpacked.node_ids)
    unpacked.launch.clear()
    unpacked.start()
    assert_opened_whole(unpacked, archive)


def _start_and_see_them_wait(cluster: ReleaseCluster, *nodes: int) -> None:
    for node in nodes:
        cluster.start_node(node)
    for node in nodes:
        cluster.wait_logged(node, "controller 3", 30)
    for node in nodes:
        assert cluster.is_running(node) and not cluster.is_serving(node)
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(cluster.address(node), 5).close()


def _files(cluster: ReleaseCluster, *nodes: int) -> dict[Path, bytes | None]:
    """Returns the content of the bucket and of these nodes' directories."""
    directories = [cluster.directory / BUCKET, *map(cluster.data_dir, nodes)]
    entries = (entry for directory in directories for entry in snapshot(directory).items())
    return {path.relative_to(cluster.directory): content for path, (_, content) in entries}


def _without_bucket(files: dict[Path, bytes | None]) -> dict[Path, bytes | None]:
    return {path: content for path, content in files.items() if path.parts[0] != BUCKET}


def _await_changes(cluster: ReleaseCluster, node: int, count: int, in_store: bool) -> None:
    """Returns when the names or sizes of a node's files have changed `count` times, or the node serves or exits."""
    directory, seen = cluster.data_dir(node), []

    def is_time() -> bool:
        with suppress(FileNotFoundError):
            sizes = {path: path.stat().st_size for path in directory.rglob("*") if (_STORE in path.parts) == in_store}
            if not seen or sizes != seen[-1]:
                seen.append(sizes)
                return len(seen) > count
        return not cluster.is_running(node) or cluster.is_serving(node)

    until(f"{count} changes on node {node}", 60, is_time, poll_s=0.002)
