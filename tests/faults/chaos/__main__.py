"""Run `ottla chaos` with the faults that need root, and with librdkafka clients beside its own workload.

A run is a series of episodes, each with its own cluster and seed. Other options, such as --faults, --hold and
--scenario, are passed to `ottla chaos`. See docs/internals/testing.md#chaos.
"""

import argparse
import os
import random
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from faults.chaos import episode, transactions
from faults.chaos.load import MEMBERS
from harness import target
from harness.chaos.fault import FAULTS
from harness.chaos.rig import Rig
from harness.clients import workers
from harness.console import Console
from harness.history import require_verifier
from harness.local import run_directory
from harness.scenario import SKIPPED, Skipped, play


def main() -> int:
    arguments, options = _parse()
    if arguments.list:
        print("\n".join(f"{name:20} {inject.__doc__}" for name, (inject, _) in FAULTS.items()))
        return 0
    target.require_binary(arguments.binary)
    require_verifier()
    if arguments.inside:
        return _inside(arguments, options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    return _outside(arguments)


def _parse() -> tuple[argparse.Namespace, list[str]]:
    parser = argparse.ArgumentParser(prog="faults.chaos", description=__doc__, allow_abbrev=False)
    target.add_binary_argument(parser)
    parser.add_argument("--minutes", type=float, default=10, help="total minutes of faults (default: %(default)s)")
    parser.add_argument("--episode", type=float, default=5, help="minutes per episode (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="first episode's seed, incremented per episode (default: random)")
    parser.add_argument("--rate", type=float, default=300, help="librdkafka's records/s (default: %(default)s)")
    parser.add_argument("--page", action="store_true", help="use flush mode page instead of ack, without power:all")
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
    parser.add_argument("--list", action="store_true", help="list the faults that need root and exit")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    return parser.parse_known_args()


def _outside(arguments: argparse.Namespace) -> int:
    """Runs each episode in a child process, so that its namespaces and mounts are cleaned up when it exits."""
    console, failed = Console(), []
    seed = first_seed = arguments.seed if arguments.seed is not None else random.randrange(1, 1 << 31)
    left = arguments.minutes
    while left > 0.01:
        minutes = min(left, arguments.episode)
        left -= minutes
        directory = run_directory(f"chaos-{seed}")
        console.step(f"episode with seed {seed}, {minutes:g} min: {directory}")
        python = [sys.executable, "-X", "faulthandler"]  # Prints the stacks if native code crashes.
        command = [*python, "-m", "faults.chaos", *sys.argv[1:], f"--seed={seed}", f"--minutes={minutes}"]
        child = subprocess.Popen(["unshare", "--net", "--mount", "--", *command, f"--inside={directory}"])
        try:
            code = child.wait()
        finally:
            child.terminate()
            child.wait()
        if code == SKIPPED and seed == first_seed:
            return SKIPPED
        if code:
            failed.append(f"seed {seed} exited with code {code}: logs and data are kept in {directory}")
        else:
            shutil.rmtree(directory, ignore_errors=True)
        seed += 1
    console.verdict(failed, "all episodes")
    return 1 if failed else 0


def _inside(arguments: argparse.Namespace, options: list[str]) -> int:
    console, given = Console(), {option.partition("=")[0] for option in options}
    if "--scenario" not in given:
        options += [f"--seed={arguments.seed}", f"--duration={round(arguments.minutes * 60)}s"]
    if "--report" not in given:
        options.append(f"--report=chaos-{arguments.seed}.html")
    if arguments.page and not given & {"--faults", "--scenario"}:
        options.append(f"--faults=kill,kill:all,stop,freeze,stutter,wipe,power,{','.join(FAULTS)}")
    try:
        rig = Rig(arguments.binary, arguments.inside, episode.properties(arguments))
    except Skipped as reason:
        print(f"!! SKIPPED chaos: {reason}", flush=True)
        return SKIPPED
    label = f"chaos with seed {arguments.seed}"
    code = play(console, rig.cluster, label, lambda: episode.play(rig, arguments, options, console.step))
    sys.stdout.flush()
    # Skip interpreter cleanup, which can block on a client that can no longer reach the cluster.
    os._exit(code)


if __name__ == "__main__":
    sys.exit(main())
