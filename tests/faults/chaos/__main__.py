"""Inject random faults into a cluster under load and verify what the clients observed.

A run is a series of episodes, each with its own cluster, seed and history. See docs/internals/chaos.md.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from faults.chaos import kinds, report, transactions
from faults.chaos.episode import Settings, play
from faults.chaos.fault import FAULTS
from faults.chaos.load import MEMBERS, require_program
from features.share import workers
from harness import target
from harness.console import Console
from harness.history import require_verifier
from harness.local import run_directory
from harness.scenario import SKIPPED, Skipped

_RESULT = "outcome.json"


def main() -> int:
    arguments = _parse()
    if arguments.list:
        for fault in FAULTS.values():
            print(f"{fault.name:20} {fault.description}")
        return 0
    target.require_binary(arguments.binary)
    require_verifier()
    require_program()
    if arguments.inside:
        return _inside(arguments)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    return _outside(arguments)


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="faults.chaos", description=__doc__)
    target.add_binary_argument(parser)
    parser.add_argument("--rig", choices=("namespaces", "compose"), default="namespaces", help="default: %(default)s")
    parser.add_argument("--minutes", type=float, default=10, help="total minutes of faults (default: %(default)s)")
    parser.add_argument("--episode", type=float, default=4, help="minutes per episode (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="first episode's seed, incremented per episode (default: random)")
    parser.add_argument("--faults", default=",".join(FAULTS), help="comma-separated fault names (default: all)")
    parser.add_argument("--rate", type=float, default=300, help="records/s per client (default: %(default)s)")
    parser.add_argument("--hold", type=float, metavar="SECONDS", help="duration of each fault (default: random)")
    parser.add_argument("--page", action="store_true", help="use flush mode page instead of ack")
    parser.add_argument(
        "--copy-jobs", nargs="*", choices=transactions.CLIENTS, default=list(transactions.CLIENTS),
        help="clients that run an exactly-once copy job (default: all; java needs KAFKA_HOME)",
    )
    parser.add_argument(
        "--members", nargs="+", choices=MEMBERS, default=["classic", "classic"],
        help="the group's members: librdkafka with either protocol, or Java with KIP-848 (default: two classic)",
    )
    parser.add_argument(
        "--share-consumers", nargs="+", choices=workers.CLIENTS, default=[],
        help="the members of a share group (default: none; java needs KAFKA_HOME)",
    )
    parser.add_argument("--report", type=Path, default=Path("chaos.html"), help="HTML report (default: %(default)s)")
    parser.add_argument("--list", action="store_true", help="list the faults and exit")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def _outside(arguments: argparse.Namespace) -> int:
    """Runs each episode in a child process, so that its namespaces and mounts are cleaned up when it exits."""
    console, outcomes = Console(), []
    seed = arguments.seed if arguments.seed is not None else random.randrange(1, 1 << 31)
    left = arguments.minutes
    while left > 0.01:
        minutes = min(left, arguments.episode)
        left -= minutes
        directory = run_directory(f"chaos-{seed}")
        console.step(f"episode with seed {seed}, {minutes:g} min: {directory}")
        command = [sys.executable, "-m", "faults.chaos", *sys.argv[1:], "--seed", str(seed), "--minutes", str(minutes)]
        if arguments.rig == "namespaces":
            command = ["unshare", "--net", "--mount", "--", *command]
        child = subprocess.Popen([*command, "--inside", str(directory)])
        try:
            code = child.wait()
        finally:
            if child.poll() is None:
                child.terminate()
                child.wait()
        result = directory / _RESULT
        if code == SKIPPED and not outcomes:
            print("!! SKIPPED chaos: see the reason above", flush=True)
            return SKIPPED
        outcomes.append(report.load(result) if result.exists() else report.lost(seed, arguments.rig, code))
        if outcomes[-1].is_good:
            shutil.rmtree(directory, ignore_errors=True)
        else:
            console.step(f"seed {seed}: logs and data kept in {directory}")
        seed += 1
    report.print_summary(outcomes)
    report.write_page(arguments.report, outcomes)
    return 0 if all(outcome.is_good for outcome in outcomes) else 1


def _inside(arguments: argparse.Namespace) -> int:
    console, directory = Console(), arguments.inside
    faults = arguments.faults.split(",")
    settings = Settings(
        arguments.seed, arguments.minutes, faults, arguments.rate, arguments.page, arguments.hold, arguments.copy_jobs,
        arguments.members, arguments.share_consumers,
    )
    try:
        rig = _rig(arguments)
    except Skipped as reason:
        print(f"!! SKIPPED: {reason}", flush=True)
        return SKIPPED
    outcome = play(rig, settings, directory, console.step)
    outcome.save(directory / _RESULT)
    console.verdict(outcome.findings, f"chaos with seed {settings.seed}")
    sys.stdout.flush()
    # Skip interpreter cleanup, which can block on a client that can no longer reach the cluster.
    os._exit(0 if outcome.is_good else 1)


def _rig(arguments: argparse.Namespace):
    if arguments.rig == "compose":
        from faults.chaos.compose import Compose

        return Compose(arguments.binary)
    from faults.chaos.namespaces import Namespaces

    often = {"ottla.controller.snapshot.entries": str(kinds.whole.SNAPSHOT_ENTRIES), "log.cleaner.backoff.ms": "500"}
    return Namespaces(arguments.binary, arguments.inside, often)


if __name__ == "__main__":
    sys.exit(main())
