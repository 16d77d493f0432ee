"""The benchmark workloads. All use twelve partitions, three replicas, acks=all and, but for replay, idempotence."""

import itertools
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import OffsetSpec

from bench import librdkafka
from bench.measured import ClientResult, Measured, measure
from harness import topics
from harness.local import LocalCluster
from harness.waiting import until

PARTITIONS = 12
#: `flush`: acknowledged means fsynced on every in-sync replica; `page`: in the page cache of each.
MODES = {"page": str(2**63 - 1), "flush": "1"}

#: Broker settings with which retention and the cleaner work during a run.
BROKER_SETTINGS = {"log.retention.check.interval.ms": "1000", "log.cleaner.backoff.ms": "1000"}
DURATION_S = 10

_WARM_UP_S, _LIMIT_S = 3, 300
_numbers = itertools.count()

#: A measurement's name and results.
NamedResult = tuple[str, Measured]


@dataclass(frozen=True)
class Bench:
    """A cluster, a flush mode and the paths of the load generators."""

    cluster: LocalCluster
    mode: str
    #: MiB of record values per run, excluding replication and the warm-up.
    mebibytes: int
    ottla: Path
    rdkafka: Path
    #: Duration of a run of `ottla bench`.
    seconds: int = DURATION_S

    @contextmanager
    def topic(self, partitions: int = PARTITIONS, **config: str) -> Iterator[str]:
        """Creates a topic. On exit, deletes it and syncs the disk so that pending writes do not affect the next run."""
        name = f"bench-{next(_numbers)}"
        settings = {"flush.messages": MODES[self.mode], "file.delete.delay.ms": "100"}
        settings |= {key.replace("_", "."): value for key, value in config.items()}
        topics.create(self.cluster.bootstrap, name, partitions, settings, _LIMIT_S)
        try:
            yield name
        finally:
            client = topics.admin(self.cluster.bootstrap)  # Dropping the client would cancel its requests.
            # Ignore errors: during a controller change, the request can time out although the topic is deleted.
            client.delete_topics([name], operation_timeout=_LIMIT_S)[name].exception(_LIMIT_S)
            until(
                f"{name} is gone",
                _LIMIT_S,
                lambda: (found := topics.describe_all(client)) is not None and name not in found,
            )
            os.sync()

    def ottla_bench(self, *words: str, warm_up_s: int = _WARM_UP_S) -> ClientResult:
        """Runs `ottla bench`, which creates its own topic."""
        report = self.report(
            *words, "--replication-factor", "3", "--warm-up", f"{warm_up_s}s", "--duration", f"{self.seconds}s",
            "--config", f"flush.messages={MODES[self.mode]}", "--config", "min.insync.replicas=2",
            "--config", "file.delete.delay.ms=100",
        )
        os.sync()
        rate = report["records_per_s"]
        return ClientResult(report["records"], rate, report["p50_ms"], report["p99_ms"], uncounted=rate * warm_up_s)

    def replay(
        self, topic: str, seconds: int, connections: int, *words: str, size: int = 100, records: int = 1
    ) -> ClientResult:
        """Runs `ottla bench replay`. The result counts requests, not records."""
        report = self.report(
            "replay", "--topic", topic, "--clients", str(connections), "--threads", "1", *words,
            "--record-bytes", str(size), "--batch-bytes", str(size * records),
            "--warm-up", "0s", "--duration", f"{seconds}s", "--disk-mib", str(2**30),
        )
        return ClientResult(report["records"] // records, report["requests_per_s"], report["p50_ms"], report["p99_ms"])

    def has_deleted(self, topic: str) -> bool:
        """Returns whether the log start offset of the topic's first partition has advanced."""
        admin, first = topics.admin(self.cluster.bootstrap), TopicPartition(topic, 0)
        return admin.list_offsets({first: OffsetSpec.earliest()})[first].result(_LIMIT_S).offset > 0

    def report(self, *words: str) -> dict[str, Any]:
        """Runs `ottla bench` with these arguments, and returns its report."""
        command = [str(self.ottla), "bench", *words, "--bootstrap-server", self.cluster.bootstrap, "--output", "json"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=_LIMIT_S, check=False)
        if done.returncode:
            raise RuntimeError(f"{' '.join(command)}: exit {done.returncode}\n{done.stderr}")
        return json.loads(done.stdout)

    def records(self, size: int) -> int:
        """Returns the number of `size`-byte records in one run."""
        return self.mebibytes * 2**20 // size


def throughput(bench: Bench, size: int = 1024) -> Iterator[NamedResult]:
    """Produces unthrottled with librdkafka, then consumes the records from the page cache and from disk."""
    with bench.topic() as topic:
        def client(action: str, records: int) -> ClientResult:
            return librdkafka.run(bench.rdkafka, action, bench.cluster.bootstrap, topic, records, size)

        def run(action: str, source: str = "") -> NamedResult:
            measured = measure(bench.cluster, size, lambda: client(action, bench.records(size)))
            return f"records: {action} {size // 1024} KiB{source}", measured

        client("produce", bench.records(size) // 8)
        yield run("produce")
        yield run("consume")
        os.sync()
        try:
            Path("/proc/sys/vm/drop_caches").write_text("1")
        except OSError as error:
            print(f"!! SKIPPED: reads from disk, since the page cache cannot be emptied: {error}", flush=True)
            return
        yield run("consume", " from disk")


def steady(bench: Bench) -> Iterator[NamedResult]:
    """Measures end-to-end latency at 10,000 records/s."""
    words = ("e2e", "--rate", "10000", "--linger", "0ms")
    yield "records: end to end, 10,000/s of 1 KiB", measure(bench.cluster, 1024, lambda: bench.ottla_bench(*words))


def replay(
    bench: Bench, what: str, connections: int, *words: str, size: int = 100, records: int = 1
) -> Iterator[NamedResult]:
    """Replays requests of `records` records while retention deletes. The results count requests, not records."""
    # Retention is by size, because a topic that expires within a minute cannot use the journal.
    with bench.topic(segment_ms="2000", retention_bytes="1") as topic:
        def client(seconds: int) -> ClientResult:
            return bench.replay(topic, seconds, connections, *words, size=size, records=records)

        # The warm-up is a run of its own, so that the measured CPU time belongs to the counted requests.
        until("retention deletes", _LIMIT_S, lambda: client(_WARM_UP_S) and bench.has_deleted(topic))
        yield f"requests: {what}", measure(bench.cluster, size * records, lambda: client(bench.seconds))


def background(bench: Bench) -> Iterator[NamedResult]:
    """Replays 2,000 requests a second while retention deletes one large topic and the cleaner compacts another."""
    closed = {"segment_bytes": str(32 << 20), "min_cleanable_dirty_ratio": "0"}
    with bench.topic() as topic, bench.topic(3, **closed) as old, bench.topic(1, **closed) as table:
        def client(seconds: int) -> ClientResult:
            return bench.replay(topic, seconds, 64, "--rate", "2000")

        def disturbed() -> ClientResult:
            topics.configure(bench.cluster.bootstrap, old, {"retention.bytes": "1"})
            topics.configure(bench.cluster.bootstrap, table, {"cleanup.policy": "compact"})
            return client(bench.seconds)

        producer, value = Producer({"bootstrap.servers": bench.cluster.bootstrap, **topics.CLIENT}), os.urandom(4096)
        for name, count in ((old, bench.records(len(value))), (table, bench.records(len(value)) // 4)):
            for number in range(count):
                producer.produce(name, value, b"%d" % (number % (count // 2)))
                if number % 10_000 == 0:
                    producer.flush(_LIMIT_S)
        assert producer.flush(_LIMIT_S) == 0
        os.sync()
        client(_WARM_UP_S)
        yield "requests: 2,000/s beside retention and compaction", measure(bench.cluster, 100, disturbed)
        assert bench.has_deleted(old)


#: The workloads, by their name in `--workloads`.
WORKLOADS = {
    "1KiB": throughput,
    "steady": steady,
    "replay-1": lambda bench: replay(bench, "one record of 100 B, one connection", 1),
    "replay-64": lambda bench: replay(bench, "one record of 100 B, 64 connections", 64),
    "replay-15KiB": lambda bench: replay(
        bench, "15 KiB, 12 connections, 5 in flight", 12, "--in-flight", "5", size=1024, records=15
    ),
    "replay-900KiB": lambda bench: replay(
        bench, "900 KiB, 12 connections, 2 in flight", 12, "--in-flight", "2", size=1024, records=900
    ),
    "replay-paced": lambda bench: replay(bench, "one record of 100 B, 2,000/s", 64, "--rate", "2000"),
    "replay-background": background,
}
#: The workloads that need `rdkafka.c` compiled.
WITH_LIBRDKAFKA = {"1KiB"}
