"""Power losses on real file systems while segments roll, expire and are compacted.

See docs/operations/hardware.md#file-systems.
"""

import errno
import itertools
import os
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from harness import cgroups, http, topics
from harness.acks import UNKNOWN_OFFSET
from harness.console import Console
from harness.disks import SmallDisk
from harness.load import SteadyLoad, number_of
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

pytestmark = [
    pytest.mark.full, pytest.mark.root, pytest.mark.isolated("mount"),
    pytest.mark.parametrize("file_system", ["ext4", "xfs", "btrfs"]),
]

PARTITIONS = 2
#: XFS needs 300 MiB.
DISK_MIB = 400
DAMAGED = "ottla_broker_damaged_replicas_found_total"
IN_PLACE = "ottla_journal_in_place_bytes_total"
TOPICS = {
    "kept": {"segment.ms": "300"},
    "expiring": {"segment.ms": "100", "retention.bytes": "5000", "file.delete.delay.ms": "0"},
    "compacted": {"segment.ms": "300", "cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.03"},
}
#: Records per second, by topic. Before each power loss, the logs of `kept` get enough appends that their newest
#: records are durable only in the journal.
RATES = {"kept": 500, "expiring": 30, "compacted": 30}
KEPT_RECORDS_MIN = 400


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize(("cuts", "has_journal_volume"), [
    (4, False), (4, True),
    pytest.param(100, False, marks=pytest.mark.long), pytest.param(30, True, marks=pytest.mark.long),
])
def test_power_losses_lose_no_acknowledged_record_and_need_no_manual_repair(
    binary: Path, workspace: Path, console: Console, file_system: str, nodes: int, cuts: int, has_journal_volume: bool
) -> None:
    disks = {node: SmallDisk(workspace, f"disk-{node}", DISK_MIB, file_system) for node in range(1, nodes + 1)}
    settings = {"log.retention.check.interval.ms": "200", "log.cleaner.backoff.ms": "200"}
    log_dirs = {node: {"log.dirs": str(disk.path / "logs")} for node, disk in disks.items()}
    volumes = []
    for node in disks if has_journal_volume else ():
        volumes.append(SmallDisk(workspace, f"journal-{node}", DISK_MIB, file_system))
        log_dirs[node] |= {"ottla.journal.dir": str(volumes[-1].path), "ottla.journal.bytes": str(16 << 20)}
    with OttlaProcesses(binary, brokers=nodes, extra=settings, only=log_dirs) as cluster, ExitStack() as stack:
        loads = {}
        for topic, config in TOPICS.items():
            topics.create(cluster.bootstrap, topic, PARTITIONS, config, replicas=nodes)
            client = {"reconnect.backoff.max.ms": 100, "log_level": 0}
            load = SteadyLoad(cluster.bootstrap, topic, PARTITIONS, RATES[topic], client=client, is_keyed=True)
            loads[topic] = stack.enter_context(load)
        for _ in range(cuts):
            sent = {load: len(load.acks) for load in loads.values()}
            sent[loads["kept"]] += KEPT_RECORDS_MIN
            until("new records", 60, lambda: all(load.acks.acked > count for load, count in sent.items()))
            time.sleep(random.uniform(0.3, 1))
            cluster.kill(*disks)
            # The records in flight are retried. A backlog of new ones would only slow the test down.
            with loads["kept"].idle(), loads["expiring"].idle(), loads["compacted"].idle():
                for volume in volumes:
                    volume.lose_unwritten()
                for disk in disks.values():
                    disk.lose_unwritten()
                    (disk.path / "logs/ottla-boot").unlink()  # A node then assumes that its machine has rebooted.
                cluster.start()
                cluster.cli.with_limit(330).run("cluster health --wait 5m")
                for node in cluster.nodes.values():
                    # The counter only rises, so this waits for nothing but a scrape that succeeds.
                    until("no damaged replicas", 30, lambda node=node: http.metric(node.http, DAMAGED) == 0)
        stack.close()
        assert not any(load.acks.errors for load in loads.values())
        for topic in ("kept", "compacted"):
            _check_stored(cluster, loads[topic])
        console.step(f"{file_system}, {nodes} nodes: {cuts} cuts, {loads['kept'].acks.acked:,} records kept")


@pytest.mark.timeout(1800)
@pytest.mark.parametrize("cuts", [3, pytest.param(30, marks=pytest.mark.long)])
def test_power_losses_of_a_saturated_volume_lose_no_acknowledged_record(
    binary: Path, workspace: Path, console: Console, file_system: str, cuts: int
) -> None:
    """Each cut comes while the node syncs its largest backlogs in place, and journals those of a quiet topic."""
    disk = SmallDisk(workspace, "disk", 4 * DISK_MIB, file_system)
    client = {"reconnect.backoff.max.ms": 100, "log_level": 0, "batch.size": 50000, "queue.buffering.max.kbytes": 2048}
    with OttlaProcesses(binary, brokers=1, extra={"log.dirs": str(disk.path / "logs")}) as cluster:
        address = cluster.nodes[1].http
        for topic in ("busy", "quiet"):
            topics.create(cluster.bootstrap, topic, 8, {"segment.bytes": str(4 << 20)}, replicas=1)
        with (
            SteadyLoad(cluster.bootstrap, "busy", 8, 600, size=15_000, client=client) as busy,
            SteadyLoad(cluster.bootstrap, "quiet", 8, 100, client=client) as quiet,
        ):
            for _ in range(cuts):
                with cgroups.disk_limit(cluster, 1, 4):
                    until("rounds", 60, lambda: http.metric(address, IN_PLACE))
                    time.sleep(random.uniform(0, 1))
                    cluster.kill(1)
                with busy.idle(), quiet.idle():
                    disk.lose_unwritten()
                    (disk.path / "logs/ottla-boot").unlink()
                    cluster.start()
                    until("no damaged replicas", 30, lambda: http.metric(address, DAMAGED) == 0)
        for load in (busy, quiet):
            assert not load.acks.errors
            _check_stored(cluster, load)
        console.step(f"{file_system}: {cuts} cuts, {busy.acks.acked + quiet.acks.acked:,} records kept")


def _check_stored(cluster: OttlaProcesses, load: SteadyLoad) -> None:
    """Checks that the topic has each acknowledged record once, where its producer was told."""
    records = LogReader(cluster.bootstrap, load.topic)
    stored = sorted((number_of(record), (record.partition, record.offset)) for record in records)
    places = load.acks.places()
    assert [number for number, _ in stored] == sorted(places)
    for number, (partition, offset) in stored:
        # librdkafka reports no offset if it infers the delivery from the success of a later batch.
        assert places[number] in ((partition, offset), (partition, UNKNOWN_OFFSET))


def test_a_power_loss_on_a_real_file_system_has_only_effects_that_the_simulator_models(
    workspace: Path, console: Console, file_system: str
) -> None:
    """Synced changes stay, and a renamed file has one name. Prints which pairs of changes were reordered."""
    disk = SmallDisk(workspace, "disk", DISK_MIB, file_system)
    changes: dict[str, Callable[[Path], object]] = {
        "creation": lambda path: path.with_suffix(".new").touch(),
        "rename": lambda path: path.rename(path.with_suffix(".new")),
        "removal": Path.unlink,
    }
    reordered: Counter[str] = Counter()
    # Btrfs treats a file differently once a sync of the whole file system has covered it.
    for number, (first, second, is_first_old) in enumerate(itertools.product(changes, changes, [False, True])):
        directory = disk.path / str(number)
        directory.mkdir()
        paths = {directory / "first": first, directory / "second": second}
        (disk.path / "unrelated").touch()
        if is_first_old:
            (directory / "first").touch()
        subprocess.run(["sync", "--file-system", disk.path], check=True)
        for path in paths:
            if not path.exists():
                path.touch()
        subprocess.run(["sync", directory], check=True)
        for path, kind in paths.items():
            changes[kind](path)
        with (disk.path / "unrelated").open("ab", buffering=0) as unrelated:
            unrelated.write(b"data")
            os.fsync(unrelated.fileno())
        disk.lose_unwritten()
        kept = []
        for path, kind in paths.items():
            has_new_name = path.with_suffix(".new").exists()
            assert kind == "removal" or path.exists() == (kind == "creation" or not has_new_name)
            kept.append(has_new_name or not path.exists())
        reordered[f"a {second} without the {first} before it"] += kept == [False, True]
    console.step(f"{file_system} on Linux {os.uname().release} kept: {sorted(+reordered)}")


def test_a_full_file_system_fails_operations_only_with_enospc(
    workspace: Path, console: Console, file_system: str
) -> None:
    """Prints which of the changes that need no new space were refused."""
    disk = SmallDisk(workspace, "disk", DISK_MIB, file_system)
    path = disk.path / "file"
    path.write_bytes(b"x" * (1 << 20))
    refused = []
    with path.open("r+b", buffering=0) as file:
        for name, change in {
            "overwrite": lambda: file.write(b"y" * (64 << 10)),
            "truncation": lambda: file.truncate(500_001),
            "rename": lambda: path.rename(disk.path / "renamed"),
            "removal": lambda: (disk.path / "renamed").unlink(missing_ok=True),
        }.items():
            subprocess.run(["sync", "--file-system", disk.path], check=True)
            disk.fill()
            try:
                change()
                os.fsync(file.fileno())
            except OSError as error:
                assert error.errno == errno.ENOSPC
                refused.append(name)
    console.step(f"a full {file_system} on Linux {os.uname().release} refused: {refused}")
