"""SIGTERM under load (guarantee `safe-rolling-restart`): a graceful stop, a second signal, and a stop that cannot
finish.
"""

import shutil
import signal
import subprocess
import time
from collections import Counter

import pytest

from faults.nodes.cases import World
from faults.nodes.verify import FAILOVER_LIMIT_S, RESTART_STALL_LIMIT_S, leaders, under_load
from harness import topics
from harness.flow import flows, run_for, slowest
from harness.ottla import Launch, OttlaProcesses
from harness.ports import free_block
from harness.shim import Shim
from harness.waiting import LimitExceeded

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated()]

TOPIC, PARTITIONS, RATE = "sigterm", 12, 1_200.0
_LIMIT_S = 30.0
_FORCED_EXIT_S = 1.0
#: Exit codes of crates/node/server/src/exit.rs.
_SHUTDOWN_TIMEOUT, _SECOND_SIGNAL = 4, 143


def test_each_node_stops_gracefully_on_sigterm_under_load(world: World) -> None:
    """Gracefully restarts each node in turn, under load."""
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        client = topics.admin(cluster.bootstrap)
        for node in cluster.node_ids:
            led = sum(leader == node for leader in leaders(client, TOPIC).values())
            role = ", the active controller" if cluster.active_controller() == node else ""
            began = time.monotonic()
            cluster.stop(node, _LIMIT_S)
            took = time.monotonic() - began
            world.confirm_fault(f"node {node}, leader of {led}{role}, exited cleanly after {took * 1000:,.0f} ms")
            run_for(load, 1.5)
            flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)
            stall = slowest(load, began)
            world.measure(f"node {node}{role}: longest stall", f"{stall * 1000:,.0f} ms (target 500)")
            world.check(
                stall <= RESTART_STALL_LIMIT_S, "safe-rolling-restart", f"a partition stalled for {stall:.1f} s"
            )
            cluster.restart(node)
            topics.wait_in_sync(cluster, TOPIC)


def test_a_shutdown_that_hangs_ends_at_its_timeout_or_on_a_second_sigterm(world: World) -> None:
    """A shutdown blocked on a hung disk ends at the shutdown timeout, or immediately on a second SIGTERM."""
    directory = world.directory / "log"
    only = {
        "log.dirs": str(directory), "metadata.log.dir": str(world.directory / "metadata"),
        "ottla.shutdown.timeout.ms": "4000",
    }
    cluster = world.cluster(only={3: only})
    shim = Shim(world.directory, directory)
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        for second_signal, expected in ((False, _SHUTDOWN_TIMEOUT), (True, _SECOND_SIGNAL)):
            cluster.kill(3)
            cluster.launch[3] = shim.launch
            cluster.restart(3)
            topics.wait_in_sync(cluster, TOPIC)
            shim.plan("sync-delay=120000")
            run_for(load, 0.5)
            world.check(shim.hits("/log/") > 0, "probe", "no sync hangs")
            _stop_that_hangs(world, cluster, second_signal, expected)
            shim.clear()
            cluster.launch[3] = Launch()
            cluster.restart(3)
            topics.wait_in_sync(cluster, TOPIC)
        flows(load, range(PARTITIONS), FAILOVER_LIMIT_S)


def test_the_last_running_node_stops_on_sigterm_without_a_quorum(world: World) -> None:
    """Stops the last running node, which has no controller quorum and no broker to transfer leadership to."""
    cluster = world.cluster()
    with under_load(world, cluster, TOPIC, PARTITIONS, RATE) as load:
        cluster.kill(1, 2)
        world.confirm_fault("two of three nodes are killed")
        began = cluster.process(3).signal(signal.SIGTERM)
        try:
            code = cluster.wait_for_exit(3, _LIMIT_S + 2)
            world.measure("the last node exited after", f"{time.monotonic() - began:.1f} s with {code}")
            world.check(code in (0, _SHUTDOWN_TIMEOUT), "shutdown", f"exit code {code}")
        except LimitExceeded as error:
            world.check(False, "shutdown", str(error))
            cluster.kill(3)
        cluster.restart(*cluster.node_ids)
        flows(load, range(PARTITIONS), 60)


def test_a_second_signal_gives_its_exit_code_while_the_metadata_store_opens_or_closes(world: World) -> None:
    """Interrupts a single node at many moments of its start, and so also of the stop that follows."""
    codes: Counter[int] = Counter()
    directory = world.directory / "data"
    port = free_block(2)
    command = [
        world.binary, "server", f"--override=log.dirs={directory}",
        f"--override=listeners=PLAINTEXT://127.0.0.1:{port}", f"--override=http.listener=127.0.0.1:{port + 1}",
    ]
    for attempt in range(200):
        # The directory is removed below, and a node that gets both signals early ends before it has created one.
        directory.mkdir()
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as node:
            next(line for line in node.stderr if "starting controller" in line)
            node.send_signal(signal.SIGTERM)
            # The store opens within about 10 ms, and closes a few milliseconds later.
            time.sleep(attempt / 10_000)
            node.send_signal(signal.SIGINT)
            node.communicate(timeout=_LIMIT_S)
        codes[node.returncode] += 1
        shutil.rmtree(directory)
    if codes[_SECOND_SIGNAL]:
        world.confirm_fault(f"the second signal interrupted {codes[_SECOND_SIGNAL]} stops")
    world.check(set(codes) <= {0, _SECOND_SIGNAL}, "shutdown", f"exit codes and their counts: {dict(codes)}")


def _stop_that_hangs(world: World, cluster: OttlaProcesses, second_signal: bool, expected: int) -> None:
    process = cluster.process(3)
    began = process.signal(signal.SIGTERM)
    if second_signal:
        # 1.5 s is longer than a normal shutdown and well below the shutdown timeout.
        try:
            code = process.wait(1.5)
            world.check(False, "probe", f"the shutdown did not hang: exit code {code}")
            cluster.wait_for_exit(3, 1)
            return
        except LimitExceeded:
            world.confirm_fault("the shutdown hangs")
        began = process.signal(signal.SIGTERM)
    limit_s = _FORCED_EXIT_S if second_signal else 4 + 2
    label = "exit on the second SIGTERM" if second_signal else "exit at the 4 s shutdown timeout"
    try:
        code = cluster.wait_for_exit(3, limit_s)
    except LimitExceeded as error:
        world.check(False, "shutdown", f"{label}: {error}")
        cluster.kill(3)
        return
    took = time.monotonic() - began
    world.measure(label, f"{took * 1000:,.0f} ms later, exit code {code}")
    world.check(code == expected, "shutdown", f"exit code {code}, not {expected}")
    if not second_signal:
        world.check(took > 1.0, "probe", "the shutdown did not hang")
