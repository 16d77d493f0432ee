"""What clients do, on twelve partitions with three replicas, acks=all, idempotent."""

import itertools
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench import librdkafka, perf
from bench.measured import Answer, Measured, measure
from harness import topics
from harness.local import LocalCluster
from harness.waiting import until

PARTITIONS = 12
#: `flush`: acknowledged means fsynced on every in-sync replica; `page`: in the page cache of each.
MODES = {"page": str(2**63 - 1), "flush": "1"}

_WARM_UP_S, _DURATION_S, _LIMIT_S = 3, 10, 300
_numbers = itertools.count()

#: What was measured, and how it went.
Found = tuple[str, Measured]


@dataclass(frozen=True)
class Bench:
    """One system in one mode, and the clients to measure it with."""

    cluster: LocalCluster
    mode: str
    #: Values written to a topic; its replicas and the warm-up come on top.
    mebibytes: int
    kafka: Path
    ottla: Path
    rdkafka: Path

    @contextmanager
    def topic(self, partitions: int = PARTITIONS, **config: str) -> Iterator[str]:
        """A topic that is gone afterwards, with all that the disk was still to write of it."""
        name = f"bench-{next(_numbers)}"
        settings = {"flush.messages": MODES[self.mode], "file.delete.delay.ms": "100"}
        settings |= {key.replace("_", "."): value for key, value in config.items()}
        topics.create(self.cluster.bootstrap, name, partitions, settings, _LIMIT_S)
        try:
            yield name
        finally:
            client = topics.admin(self.cluster.bootstrap)  # Its requests end with it.
            # Where the controller changes meanwhile, the answer may be that nobody knows; the topic goes all the same.
            client.delete_topics([name], operation_timeout=_LIMIT_S)[name].exception(_LIMIT_S)
            until(
                f"{name} is gone",
                _LIMIT_S,
                lambda: (found := topics.describe_all(client)) is not None and name not in found,
            )
            os.sync()

    def own(self, *words: str, warm_up_s: int = _WARM_UP_S) -> Answer:
        """`ottla bench`, which makes its own topic."""
        command = [
            str(self.ottla), "bench", *words, "--bootstrap-server", self.cluster.bootstrap, "--output", "json",
            "--replication-factor", "3", "--warm-up", f"{warm_up_s}s", "--duration", f"{_DURATION_S}s",
            "--config", f"flush.messages={MODES[self.mode]}", "--config", "min.insync.replicas=2",
            "--config", "file.delete.delay.ms=100",
        ]
        done = subprocess.run(command, capture_output=True, text=True, timeout=_LIMIT_S, check=False)
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)}: exit {done.returncode}\n{done.stderr}")
        said = json.loads(done.stdout)
        os.sync()
        rate = said["records_per_s"]
        return Answer(said["records"], rate, said["p50_ms"], said["p99_ms"], uncounted=rate * warm_up_s)

    def records(self, size: int) -> int:
        """How many make up a topic."""
        return self.mebibytes * 2**20 // size


def throughput(bench: Bench, size: int) -> Iterator[Found]:
    """librdkafka writes as fast as it can, then reads all of it."""
    with bench.topic() as topic:
        def client(action: str, records: int) -> Answer:
            return librdkafka.run(bench.rdkafka, action, bench.cluster.bootstrap, topic, records, size)

        records = bench.records(size)
        client("produce", records // 8)
        yield f"produce {_bytes(size)}", measure(bench.cluster, size, lambda: client("produce", records))
        yield f"consume {_bytes(size)}", measure(bench.cluster, size, lambda: client("consume", records))


def forget_pages() -> None:
    """Everything that is read afterwards comes from the disk."""
    os.sync()
    Path("/proc/sys/vm/drop_caches").write_text("1")


def cold(bench: Bench, size: int) -> Iterator[Found]:
    """What nobody has read for long: nothing of it is in memory."""
    with bench.topic() as topic:
        def client(action: str) -> Answer:
            return librdkafka.run(bench.rdkafka, action, bench.cluster.bootstrap, topic, bench.records(size), size)

        client("produce")
        try:
            forget_pages()
        except OSError as error:
            print(f"!! SKIPPED: reads from disk, since the page cache cannot be emptied: {error}", flush=True)
            return
        yield f"consume {_bytes(size)} from disk", measure(bench.cluster, size, lambda: client("consume"))


def java(bench: Bench, size: int) -> Iterator[Found]:
    """`kafka-producer-perf-test`, with all that its JVM needs to become fast."""
    with bench.topic() as topic:
        def client() -> Answer:
            found = perf.produce(bench.kafka, bench.cluster.bootstrap, topic, bench.records(size), size)
            return Answer(found.records, found.records_per_s, found.p50_ms, found.p99_ms)

        yield f"produce {_bytes(size)}, Java client", measure(bench.cluster, size, client)


def single(bench: Bench) -> Iterator[Found]:
    """64 connections, each with one record under way."""
    words = ("produce", "--clients", "64", "--linger", "0ms", "--in-flight", "1", "--record-bytes", "100")
    yield "one record a request, 64 connections", measure(bench.cluster, 100, lambda: bench.own(*words))


def steady(bench: Bench) -> Iterator[Found]:
    """10,000 records a second, each measured from when it was due until it was read."""
    words = ("e2e", "--rate", "10000", "--linger", "0ms")
    yield "end to end, 10,000/s of 1 KiB", measure(bench.cluster, 1024, lambda: bench.own(*words))


#: By the names that `--workloads` takes.
WORKLOADS = {
    "1KiB": lambda bench: throughput(bench, 1024),
    "100B": lambda bench: throughput(bench, 100),
    "cold": lambda bench: cold(bench, 1024),
    "java": lambda bench: java(bench, 1024),
    "single": single,
    "steady": steady,
}


def _bytes(size: int) -> str:
    """A size as people say it."""
    return f"{size // 1024} KiB" if size >= 1024 else f"{size} B"
