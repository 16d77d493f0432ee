"""Runs a scenario on a cluster and prints the result."""

from collections.abc import Callable

from harness.cluster import Cluster, Violation
from harness.console import Console
from harness.waiting import LimitExceeded

#: The exit code of a program that cannot run on this machine.
SKIPPED = 77


class Skipped(Exception):
    """The scenario cannot run on this machine. The message gives the reason."""


def play(console: Console, cluster: Cluster, label: str, run: Callable[[], None]) -> int:
    """Starts the cluster, runs the scenario and prints the result. Returns the exit code for the program."""
    console.step(f"starting {len(cluster.node_ids)} nodes: {cluster.name}")
    try:
        with cluster:
            run()
    except Violation as violation:
        console.verdict(violation.args[0], label)
        return 1
    except (LimitExceeded, RuntimeError) as error:
        console.verdict([str(error)], f"{label} could not finish")
        return 1
    console.verdict([], label)
    return 0
