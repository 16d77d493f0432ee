"""Faults at random under load, judged by what the clients saw: `just chaos`, `tests/python.sh -m chaos --help`.

A run is a series of episodes, each with a cluster, a seed and a history of its own. docs/internals/chaos.md has the faults.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from chaos import kinds, ledger, report
from chaos.episode import Settings, play
from chaos.fault import FAULTS
from chaos.load import require_program
from harness import target
from harness.console import Console
from harness.history import require_verifier
from harness.local import run_directory
from harness.scenario import SKIPPED, Skipped

_RESULT = "outcome.json"


def main() -> int:
    arguments = _parse()
    if arguments.list:
        for of in FAULTS.values():
            print(f"{of.name:20} {of.ids:12} {of.what}")
        return 0
    target.require_binary(arguments.binary)
    require_verifier()
    require_program()
    if arguments.inside:
        return _inside(arguments)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    return _outside(arguments)


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="chaos", description=__doc__)
    parser.add_argument("--binary", type=Path, default=target.default_binary(), help="default: %(default)s")
    parser.add_argument("--rig", choices=("namespaces", "compose"), default="namespaces", help="default: %(default)s")
    parser.add_argument("--minutes", type=float, default=10, help="of faults, in all (default: %(default)s)")
    parser.add_argument("--episode", type=float, default=4, help="minutes on one cluster (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="of the first episode; the next has the next (default: by chance)")
    parser.add_argument("--faults", default=",".join(FAULTS), help="names, separated by commas (default: all)")
    parser.add_argument("--rate", type=float, default=300, help="records a second and client (default: %(default)s)")
    parser.add_argument("--hold", type=float, metavar="SECONDS", help="how long each fault lasts (default: by chance)")
    parser.add_argument("--page", action="store_true", help="topics in flush mode page instead of ack")
    parser.add_argument("--report", type=Path, default=Path("chaos.html"), help="the page (default: %(default)s)")
    parser.add_argument("--ledger", type=Path, help="appends a line to this file")
    parser.add_argument("--list", action="store_true", help="the faults, and nothing else")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_args()


def _outside(arguments: argparse.Namespace) -> int:
    """Each episode is a process with namespaces of its own: what it does to the machine ends with it."""
    console, outcomes = Console(), []
    seed = arguments.seed if arguments.seed is not None else random.randrange(1, 1 << 31)
    left = arguments.minutes
    while left > 0.01:
        minutes = min(left, arguments.episode)
        left -= minutes
        directory = run_directory(f"chaos-{seed}")
        console.step(f"episode with seed {seed}, {minutes:g} min: {directory}")
        command = [sys.executable, "-m", "chaos", *sys.argv[1:], "--seed", str(seed), "--minutes", str(minutes)]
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
            console.step(f"seed {seed}: kept {directory}")
        seed += 1
    report.print_summary(outcomes)
    report.write_page(arguments.report, outcomes)
    if arguments.ledger:
        ledger.append(arguments.ledger, outcomes)
    return 0 if all(outcome.is_good for outcome in outcomes) else 1


def _inside(arguments: argparse.Namespace) -> int:
    console, directory = Console(), arguments.inside
    faults = arguments.faults.split(",")
    settings = Settings(arguments.seed, arguments.minutes, faults, arguments.rate, arguments.page, arguments.hold)
    try:
        rig = _rig(arguments)
    except Skipped as reason:
        print(f"!! SKIPPED: {reason}", flush=True)
        return SKIPPED
    outcome = play(rig, settings, directory, console.step)
    outcome.save(directory / _RESULT)
    console.verdict(outcome.findings, f"chaos with seed {settings.seed}")
    sys.stdout.flush()
    # A client that cannot reach its cluster any more must not hold the end up.
    os._exit(0 if outcome.is_good else 1)


def _rig(arguments: argparse.Namespace):
    if arguments.rig == "compose":
        from chaos.compose import Compose

        return Compose(arguments.binary)
    from chaos.namespaces import Namespaces

    often = {"ottla.controller.snapshot.entries": str(kinds.whole.SNAPSHOT_ENTRIES), "log.cleaner.backoff.ms": "500"}
    return Namespaces(arguments.binary, arguments.inside, often)


if __name__ == "__main__":
    sys.exit(main())
