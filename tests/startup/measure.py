"""Three nodes on empty directories: from exec to the first acknowledged acks=all produce, and idle memory.

The produce goes to a topic with replication factor 3 and min.insync.replicas 2 that the same client creates first.
"""

import argparse
import json
import statistics
import sys
import time
from pathlib import Path

from harness import target
from harness.console import Console
from harness.waiting import until
from bench.prober import Prober


def main() -> int:
    parser = argparse.ArgumentParser(prog="startup.measure", description=__doc__)
    target.add_arguments(parser)
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--idle", type=float, default=10, help="seconds at rest before memory is read")
    parser.add_argument("--json", type=Path, help="write the result here")
    arguments = parser.parse_args()
    console = Console()
    first_acks: list[float] = []
    memory: list[dict[int, int]] = []
    for run in range(1, arguments.runs + 1):
        cluster = target.make(arguments)
        with Prober(cluster) as prober, cluster:
            acked = until("the first acknowledgement", 60, prober.first_ack)
            first_acks.append(acked - cluster.began)
            console.step(f"run {run}/{arguments.runs}: first acknowledgement after {first_acks[-1] * 1000:,.0f} ms")
            time.sleep(arguments.idle)  # Being at rest is the absence of events: there is none to wait for.
            memory.append({node: cluster.rss_bytes(node) for node in cluster.node_ids})
    rows = [
        (run + 1, first_acks[run] * 1000, *(bytes_ / 2**20 for bytes_ in memory[run].values()))
        for run in range(len(memory))
    ]
    nodes = [f"node {node}, MiB" for node in memory[0]]
    console.table(("run", "exec to first ack, ms", *nodes), rows)
    console.step(f"{cluster.name}: median {statistics.median(first_acks) * 1000:,.0f} ms")
    if arguments.json:
        result = {"cluster": cluster.name, "first_ack_s": first_acks, "idle_rss_bytes": memory}
        arguments.json.write_text(json.dumps(result, indent=2) + "\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
