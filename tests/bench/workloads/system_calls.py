"""System calls and context switches per produce and fetch request."""

import re
import shutil
import signal
import subprocess
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from confluent_kafka import Consumer, Producer, TopicPartition

from bench.measurement import Measurement
from bench.run import Run
from harness import topics
from harness.scenario import Skipped

_TOPIC = "requests"
#: A row of strace's table: share, seconds, microseconds a call, calls, errors if any, name.
_CALLS = re.compile(r"^\s*[\d.]+\s+[\d.]+\s+\d+\s+(\d+)\s+(?:\d+\s+)?(\w+)$", re.MULTILINE)


def setup(run: Run) -> None:
    """Starts a cluster with one partition that has records."""
    if shutil.which("strace") is None:
        raise Skipped("strace is missing: apt-get install strace")
    cluster = run.start()
    topics.create(cluster.bootstrap, _TOPIC, 1)
    topics.wait_in_sync(cluster, _TOPIC)
    _produce(cluster.bootstrap, 100)


def measure(run: Run, *, records: int = 2_000) -> Iterator[Measurement]:
    """Counts the system calls and context switches of all three nodes for each request.

    One client sends one single-record request at a time, with acks=all, so nothing is batched. Context switches are
    counted in a run of their own, because strace adds two to every call.
    """
    pids = [run.cluster.process(node).pid for node in run.cluster.node_ids]
    for kind, client in (("produce", _produce), ("fetch", _fetch)):
        work = partial(client, run.cluster.bootstrap, records)
        before = sum(map(_switches, pids))
        work()
        yield Measurement(f"{kind}: context switches", (sum(map(_switches, pids)) - before) / records)
        calls = _trace(pids, work)
        yield Measurement(f"{kind}: system calls", calls.total() / records)
        for name, count in calls.most_common(8):
            if count / records >= 0.1:
                yield Measurement(f"{kind}: {name}", count / records)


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


def _trace(pids: list[int], work: Callable[[], None]) -> Counter[str]:
    command = ["strace", "--follow-forks", "--summary-only", *(f"--attach={pid}" for pid in pids)]
    strace = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
    for _ in pids:
        strace.stderr.readline()  # Wait for strace's "Process … attached" line.
    work()
    strace.send_signal(signal.SIGINT)
    table = strace.communicate(timeout=30)[1]
    return Counter({name: int(calls) for calls, name in _CALLS.findall(table) if name != "total"})


def _switches(pid: int) -> int:
    """Returns the total context switches of a process's live threads."""
    lines = (
        line for task in Path(f"/proc/{pid}/task").iterdir() for line in (task / "status").read_text().splitlines()
    )
    return sum(int(line.split()[1]) for line in lines if "ctxt_switches" in line)
