"""Counts system calls and context switches per produce and fetch request.

One client sends one single-record request at a time, so nothing is batched. strace counts the calls of all three
nodes, with replication factor 3 and acks=all. Context switches are counted in a run of their own, because strace adds
two to every call.
"""

import argparse
import re
import shutil
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from bench import page
from harness import target, topics
from harness.console import Console
from harness.ottla import OttlaProcesses

_TOPIC = "requests"
_HEADER = ("for each request", "context switches", "system calls", "most frequent calls")
#: A row of strace's table: share, seconds, microseconds a call, calls, errors if any, name.
_CALLS = re.compile(r"^\s*[\d.]+\s+[\d.]+\s+\d+\s+(\d+)\s+(?:\d+\s+)?(\w+)$", re.MULTILINE)


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.requests", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--requests", type=int, default=2_000, help="requests of each kind (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    if shutil.which("strace") is None:
        print("!! SKIPPED: strace is missing: apt-get install strace", flush=True)
        return 0
    rows = []
    with OttlaProcesses(arguments.binary) as cluster:
        topics.create(cluster.bootstrap, _TOPIC, 1)
        topics.wait_in_sync(cluster, _TOPIC)
        _produce(cluster.bootstrap, 100)
        for what, client in (("produce", _produce), ("fetch", _fetch)):
            switches, calls = _counted(cluster, lambda: client(cluster.bootstrap, arguments.requests))
            each = {name: count / arguments.requests for name, count in calls.most_common(8)}
            rows.append((
                what, f"{switches / arguments.requests:.1f}", f"{calls.total() / arguments.requests:.1f}",
                ", ".join(f"{name} {count:.1f}" for name, count in each.items() if count >= 0.1),
            ))
    Console().table(_HEADER, rows)
    if arguments.page:
        page.replace(arguments.page, "requests", f"{arguments.requests} of each", "bench.requests", _HEADER, rows)
    return 0


def _produce(bootstrap: str, count: int) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "linger.ms": 0, "enable.idempotence": True})
    for _ in range(count):
        producer.produce(_TOPIC, b"x" * 100)
        if producer.flush(30):
            raise RuntimeError("a record is not acknowledged within 30 s")


def _fetch(bootstrap: str, count: int) -> None:
    """Consumes with a one-byte fetch limit, so that each response holds exactly one single-record batch."""
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": "requests", "enable.auto.commit": False,
        "fetch.message.max.bytes": 1,
        "queued.min.messages": 1, "fetch.queue.backoff.ms": 0,
    })
    consumer.assign([TopicPartition(_TOPIC, 0, 0)])
    for _ in range(count):
        message = consumer.poll(30)
        if message is None or message.error():
            raise RuntimeError(f"no record within 30 s: {message and message.error()}")
    consumer.close()


def _counted(cluster: OttlaProcesses, work: Callable[[], None]) -> tuple[int, Counter[str]]:
    pids = [cluster.process(node).pid for node in cluster.node_ids]
    before = sum(map(_switches, pids))
    work()
    switches = sum(map(_switches, pids)) - before
    words = [word for pid in pids for word in ("--attach", str(pid))]
    strace = subprocess.Popen(
        ["strace", "--follow-forks", "--summary-only", *words], stderr=subprocess.PIPE, text=True
    )
    for _ in pids:
        strace.stderr.readline()  # Wait for strace's "Process … attached" line.
    work()
    strace.send_signal(signal.SIGINT)
    table = strace.communicate(timeout=30)[1]
    return switches, Counter({name: int(calls) for calls, name in _CALLS.findall(table) if name != "total"})


def _switches(pid: int) -> int:
    """Returns the total context switches of a process's live threads."""
    lines = (
        line for task in Path(f"/proc/{pid}/task").iterdir() for line in (task / "status").read_text().splitlines()
    )
    return sum(int(line.split()[1]) for line in lines if "ctxt_switches" in line)


if __name__ == "__main__":
    sys.exit(main())
