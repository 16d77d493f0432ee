"""Flips bits on disk (guarantees `corruption-detected`, `crash-recovery`). Corrupt data must never be served, and the
replica must be repaired.
"""

import json
import os
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, HEAL_LIMIT_S, verify
from harness import http, topics
from harness.audit import audit_load
from harness.cli import Cli
from harness.flow import flows, slowest, warm_up
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.full, pytest.mark.isolated()]

#: A step that makes the cluster detect the corruption.
Find = Callable[[World, OttlaProcesses, SteadyLoad], None]

TOPIC, PARTITIONS = "bit-rot", 3
#: A load that fills about one minimum-size segment per partition and second.
_RATE, _SIZE, _SEGMENT_BYTES = 3000.0, 1024, 1 << 20
_VICTIM = 2
_FOUND = "ottla_broker_damaged_replicas_found_total"
_HEALED = "ottla_broker_damaged_replicas_healed_total"


def test_a_scrub_detects_flipped_bits_and_the_replica_is_repaired(world: World) -> None:
    """`ottla scrub` detects flipped bits in one node's closed segments."""
    _rot(world, _scrub)


def test_a_fetch_detects_flipped_bits_and_the_replica_is_repaired(world: World) -> None:
    """Consumer fetches detect flipped bits in one node's closed segments."""
    _rot(world, _read)


def test_the_debug_check_command_reports_flipped_bits(world: World) -> None:
    """`ottla cluster debug-check` reports flipped bits in one node's closed segments."""
    _rot(world, _check)


def _rot(world: World, find: Find) -> None:
    cluster = world.cluster()
    with cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS, {"segment.bytes": str(_SEGMENT_BYTES)})
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, _RATE, _SIZE) as load:
            warm_up(load, PARTITIONS)
            until("closed segments", 60, lambda: min(len(_segments(cluster, n)) for n in range(PARTITIONS)) > 4)
            topics.wait_in_sync(cluster, TOPIC)
            began = time.monotonic()
            for partition in range(PARTITIONS):
                _flip(_segments(cluster, partition)[1 + partition])
            damaged = _scrub_directory(world, cluster)
            if world.check(
                damaged == PARTITIONS,
                "corruption-detected",
                f"`ottla scrub --data-dir` found {damaged} damaged batches",
            ):
                world.confirm_fault(f"{damaged} batches on node {_VICTIM} are corrupt")
            find(world, cluster, load)
            _check_recovery(world, cluster, began)
            flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
            world.measure("longest stall", f"{slowest(load, began) * 1000:,.0f} ms")
        verify(world, cluster, TOPIC, load)
        left = _scrub_directory(world, cluster)
        world.check(left == 0, "corruption-detected", f"{left} batches are still damaged")
        world.verdict()


def _segments(cluster: OttlaProcesses, partition: int) -> list[Path]:
    return sorted((cluster.data_dir(_VICTIM) / f"{TOPIC}-{partition}").glob("*.log"))


def _flip(segment: Path) -> None:
    """Flips one bit in the middle of a segment and evicts the file from the page cache."""
    with segment.open("r+b", buffering=0) as file:
        at = segment.stat().st_size // 2
        # Corrupt the padding of a record value, so that batch and record headers stay intact.
        content = os.pread(file.fileno(), 4 * _SIZE, at)
        at += content.index(b"." * 100) + 50
        os.pwrite(file.fileno(), bytes([ord(".") ^ 0x04]), at)
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def _scrub(world: World, cluster: OttlaProcesses, _: SteadyLoad) -> None:
    result = cluster.cli.attempt("scrub -o json")
    found = [damaged for row in json.loads(result.out or "[]") for damaged in row["found"]]
    world.check(result.code == 1 and len(found) == PARTITIONS, "corruption-detected", f"{result}")
    world.check(
        not any(damaged["lost"] for damaged in found), "corruption-detected", f"falsely reported as lost: {found}"
    )


def _read(world: World, cluster: OttlaProcesses, load: SteadyLoad) -> None:
    """Reads and audits the whole topic, which makes the leaders detect their corrupt batches."""
    found = audit_load(cluster.bootstrap, load)
    world.check(not found.violations, "corruption-detected, acked-records-survive", f"{found.violations[:3]}")
    world.step(f"a consumer read {len(found.places):,} records")
    # Consumers read only from leaders, so a scrub must find the corruption in follower replicas.
    http_found = cluster.metric(_VICTIM, _FOUND)
    world.measure("found by readers", f"{http_found:.0f} of {PARTITIONS}")
    cluster.cli.attempt("scrub --broker", str(_VICTIM))


def _check(world: World, cluster: OttlaProcesses, _: SteadyLoad) -> None:
    command = ("cluster", "debug-check", "--topic", TOPIC, "--patience", "0s", "-o", "json")
    result = cluster.cli.attempt(*command)
    violations = json.loads(result.out or '{"violations": []}')["violations"]
    named = {row["partition"] for row in violations if row["id"] == "corruption-detected"}
    world.check(result.code == 1 and len(named) == PARTITIONS, "debug-check", f"{result}")


def _check_recovery(world: World, cluster: OttlaProcesses, began: float) -> None:
    address = cluster.nodes[_VICTIM].http
    try:
        until("repair of every damaged replica", HEAL_LIMIT_S, lambda: http.metric(address, _HEALED) == PARTITIONS)
        world.measure("repaired", f"{time.monotonic() - began:.1f} s after the bits flipped")
    except LimitExceeded as error:
        found, healed = http.metric(address, _FOUND), http.metric(address, _HEALED)
        world.check(False, "corruption-detected", f"{error}: found {found}, healed {healed}")


def _scrub_directory(world: World, cluster: OttlaProcesses) -> int:
    result = Cli(world.binary).attempt("scrub", "--data-dir", str(cluster.data_dir(_VICTIM)), "-o", "json")
    return len(result.json["damaged"])
