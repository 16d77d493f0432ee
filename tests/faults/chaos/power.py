"""Repeatedly simulate a power loss of all three nodes under load, without fsync.

Unflushed records may be lost, but the controllers must report the possible loss, records acknowledged after the restart
must survive, and the replicas must converge (guarantee `acked-records-survive`). `faults.chaos --faults power:all`
tests the same with fsync.
"""

import argparse
import os
import shutil
import sys
import time
from functools import partial
from pathlib import Path
from random import Random

from faults.chaos.load import SHORT_TIMEOUTS
from harness import http, target, topics
from harness.chaos.rig import Rig
from harness.cluster import Violation
from harness.console import Console
from harness.load import SteadyLoad, number_of
from harness.local import run_directory
from harness.logread import LogReader
from harness.replicas import unequal
from harness.scenario import SKIPPED, Skipped, play
from harness.waiting import until

PARTITIONS = 12
_TOPIC = "power"
#: Timeout for new records to be acknowledged. The client first sends its backlog, which is slow on a busy machine.
_FLOW_LIMIT_S = 240.0
_POSSIBLE_LOSS = "ottla_controller_possible_loss_elections_total"


def main() -> int:
    parser = argparse.ArgumentParser(prog="faults.chaos.power", description=__doc__)
    target.add_binary_argument(parser)
    parser.add_argument("--rounds", type=int, default=20, help="default: %(default)s")
    parser.add_argument("--rate", type=float, default=1_000, help="records per second (default: %(default)s)")
    parser.add_argument("--seed", type=int, default=1, help="default: %(default)s")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if arguments.inside is None:
        directory = run_directory("power")
        again = [sys.executable, "-m", "faults.chaos.power", *sys.argv[1:], "--inside", str(directory)]
        os.execvp("unshare", ["unshare", "--net", "--mount", "--", *again])
    console = Console()
    try:
        rig = Rig(arguments.binary, arguments.inside)
    except Skipped as reason:
        print(f"!! SKIPPED chaos.power: {reason}", flush=True)
        return SKIPPED
    label = f"{arguments.rounds} power losses of all nodes, flush mode page"
    code = play(console, rig.cluster, label, lambda: _page(rig, arguments, console))
    sys.stdout.flush()
    if code == 0:
        shutil.rmtree(arguments.inside, ignore_errors=True)
    # Skip interpreter cleanup, which can block on a client that can no longer reach the cluster.
    os._exit(code)


def _page(rig: Rig, arguments: argparse.Namespace, console: Console) -> None:
    """Each round has a new topic and producer, because lost records break idempotence."""
    random, bootstrap, lost_in_all, counted = Random(arguments.seed), rig.cluster.bootstrap, 0, 0.0
    for number in range(1, arguments.rounds + 1):
        topic = f"{_TOPIC}-{number}"
        topics.create(bootstrap, topic, PARTITIONS, {"flush.messages": str(2**63 - 1)})
        client = {"linger.ms": 2, "enable.idempotence": False, **SHORT_TIMEOUTS}
        with SteadyLoad(bootstrap, topic, PARTITIONS, arguments.rate, client=client) as load:
            wanted = int(arguments.rate * random.uniform(0.5, 3.0))
            until("acknowledged load", 60, partial(lambda wanted: load.acks.acked >= wanted, wanted))
            cut_at = time.monotonic()
            took = _lose_power(rig, random)
            _await_flow(rig, load)
        _wait_equal_replicas(rig, topic)
        there = {number_of(record) for record in LogReader(bootstrap, topic)}
        lost = [ack for ack in load.acks.acks() if ack.record not in there]
        lost_in_all += len(lost)
        # The counter survives restarts, because controllers rebuild it by replaying the metadata log.
        before, counted = counted, max(http.metric(rig.http(node), _POSSIBLE_LOSS) or 0 for node in rig.disks)
        elections = counted - before
        console.step(
            f"round {number}/{arguments.rounds}: {len(lost):,} of {load.acks.acked:,} acknowledged records are lost, "
            f"ready after {took:.1f} s, all replicas equal; {elections:.0f} elections with possible loss"
        )
        if lost and elections <= 0:
            raise Violation([
                f"acked-records-survive: {len(lost)} acknowledged records were lost, "
                "but no election reported a possible loss"
            ])
        late = [ack for ack in lost if ack.acked_at > cut_at + took]
        if late or load.acks.errors:
            raise Violation([f"acknowledged after the restart but lost: {ack}" for ack in late] + load.acks.errors)
    console.step(f"{lost_in_all:,} records lost in total; {counted:.0f} elections reported a possible loss")


def _lose_power(rig: Rig, random: Random) -> float:
    """Cuts power to all nodes and restarts them. Returns the seconds until all are ready."""
    began, nodes = time.monotonic(), rig.cluster.node_ids
    rig.cut_power(*nodes)
    for node in random.sample(nodes, len(nodes)):
        rig.cluster.start_node(node)
        time.sleep(random.choice((0.0, 0.0, 0.5, 3.0)))
    for node in nodes:
        rig.cluster.wait_ready(node)
    return time.monotonic() - began


def _await_flow(rig: Rig, load: SteadyLoad) -> None:
    since = len(load.acks)
    every = partial(lambda since: len(load.first_acks_after(0, since)) == PARTITIONS, since)
    until("acknowledgements on every partition after the power loss", _FLOW_LIMIT_S, every)
    topics.wait_in_sync(rig.cluster, load.topic)


def _wait_equal_replicas(rig: Rig, topic: str) -> None:
    topics.wait_in_sync(rig.cluster, topic)
    until(f"equal replicas of {topic}", 60, lambda: not unequal(rig.cluster, topic), poll_s=0.3)


if __name__ == "__main__":
    sys.exit(main())
