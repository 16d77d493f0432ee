"""`ottla mirror` against MirrorMaker 2: each copies the same topics from Apache Kafka into three new Ottla nodes.

The topics hold twice the measured size. The copy of the first half is not measured, which leaves out MirrorMaker's
start and its JIT compilation. The CPU time is that of the Ottla nodes, plus MirrorMaker's process; the source's is left
out. The run fails if a median ratio misses its target.
"""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import NamedTuple

from bench import page
from faults.operations.steps import Operator
from harness import target
from harness.codec import Client
from harness.console import Console
from harness.kafka import KafkaNodes, kafka_home
from harness.ottla import OttlaProcesses
from harness.process import Process
from harness.scenario import SKIPPED
from harness.waiting import until

_HEADER = ("what", "MirrorMaker 2", "mirror", "ratio", "target")
_RATE_MIN, _CPU_MAX = 3, 0.25
_TOPICS, _PARTITIONS, _RECORD_BYTES, _LIMIT_S = ("measured-0", "measured-1"), 3, 1024, 3600
_SETTINGS = {"ottla.balancer.enable": "false"}
#: Only records are copied, in large batches and with several requests in flight.
_MIRROR_MAKER = {
    "clusters": "kafka,ottla", "kafka->ottla.enabled": "true", "topics": ",".join(_TOPICS), "replication.factor": 3,
    "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
    "tasks.max": min(os.cpu_count(), len(_TOPICS) * _PARTITIONS), "ottla.plugin.discovery": "service_load",
    **{f"emit.{it}.enabled": "false" for it in ("heartbeats", "checkpoints", "offset-syncs")},
    "sync.topic.acls.enabled": "false",
    "kafka.consumer.max.poll.records": 5000, "kafka.consumer.max.partition.fetch.bytes": 4 << 20,
    "kafka.consumer.receive.buffer.bytes": -1, "ottla.producer.send.buffer.bytes": -1,
    "ottla.producer.batch.size": 512 << 10, "ottla.producer.linger.ms": 50, "ottla.producer.buffer.memory": 128 << 20,
    "ottla.producer.max.request.size": 8 << 20, "ottla.producer.enable.idempotence": "true",
    "ottla.producer.max.in.flight.requests.per.connection": 5,
}


class Copy(NamedTuple):
    """The rate of one copy, and its CPU seconds per GB."""

    mb_per_s: float
    cpu: float
    cpu_of_mirror_maker: float


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.mirror", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--mebibytes", type=int, default=1024, help="measured in each copy (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console, rounds = Console(), []
    if not kafka_home():
        console.step("KAFKA_HOME is not set")
        return SKIPPED
    with KafkaNodes(kafka_home(), heap="1g") as kafka:
        records = _fill(Operator(arguments.binary, kafka), 2 * arguments.mebibytes)
        _mirror(arguments.binary, kafka, records)  # Warms up Kafka's fetches.
        for _ in range(arguments.rounds):
            rounds.append([copy(arguments.binary, kafka, records) for copy in (_mirror_maker, _mirror)])
            console.step("MirrorMaker 2: {}, mirror: {}".format(*rounds[-1]))

    def row(name: str, field: str, goal: str) -> tuple[float, tuple[str, ...]]:
        theirs, ours = ([getattr(it[side], field) for it in rounds] for side in (0, 1))
        ratio = median(own / other for own, other in zip(ours, theirs, strict=True))
        return ratio, (name, f"{median(theirs):,.1f}", f"{median(ours):,.1f}", f"{ratio:.2f}", goal)

    rate, rate_row = row("MB/s", "mb_per_s", f"at least {_RATE_MIN}")
    cpu, cpu_row = row("CPU seconds per GB, with the Ottla nodes", "cpu", f"at most {_CPU_MAX}")
    alone = f"{median(it[0].cpu_of_mirror_maker for it in rounds):,.1f}"
    rows = [rate_row, cpu_row, ("CPU seconds per GB, MirrorMaker's process alone", alone, "–", "–", "–")]
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"median of {len(rounds)} rounds of {arguments.mebibytes:,} MiB"
        page.replace(arguments.page, "mirror", how, "bench.mirror", _HEADER, rows)
    missed = [rate_row] * (rate < _RATE_MIN) + [cpu_row] * (cpu > _CPU_MAX)
    console.verdict([f"{it[0]}: the ratio is {it[3]}, and should be {it[4]}" for it in missed], "mirror")
    return int(bool(missed))


def _fill(operator: Operator, mebibytes: int) -> int:
    """Fills the topics, with one replica because only leaders are read, and returns the number of records."""
    for topic in _TOPICS:
        operator.run(f"topic create {topic} -p {_PARTITIONS} -r 1")
        load = f"--topic {topic} --record-bytes {_RECORD_BYTES} --batch-bytes {64 << 10} --warm-up 0s --duration 100s"
        for left in range(mebibytes // len(_TOPICS), 0, -512):
            operator.run(f"bench produce {load} --disk-mib {min(left, 512)}")
    os.sync()
    return _counter(operator.cluster)()


def _mirror(binary: Path, kafka: KafkaNodes, records: int) -> Copy:
    with OttlaProcesses(binary, extra=_SETTINGS) as cluster:
        Operator(binary, cluster).run(f"mirror create measured --source {kafka.bootstrap} --topics {'|'.join(_TOPICS)}")
        return _measure(cluster, records, lambda: 0)


def _mirror_maker(binary: Path, kafka: KafkaNodes, records: int) -> Copy:
    with OttlaProcesses(binary, extra=_SETTINGS) as cluster:
        values = _MIRROR_MAKER | {"kafka.bootstrap.servers": kafka.bootstrap}
        values["ottla.bootstrap.servers"] = cluster.bootstrap
        config, log = cluster.directory / "mm2.properties", cluster.directory / "mm2.log"
        config.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        command = [kafka_home() / "bin/connect-mirror-maker.sh", config]
        process = Process.spawn(command, log, os.environ | {"KAFKA_HEAP_OPTS": "-Xms2g -Xmx2g"})

        def cpu_seconds() -> float:
            assert process.alive, f"MirrorMaker has exited: see {log}"
            return process.cpu_seconds()

        try:
            return _measure(cluster, records, cpu_seconds)
        finally:
            process.signal(signal.SIGKILL)
            process.wait(30)


def _measure(cluster: OttlaProcesses, records: int, other_cpu_seconds: Callable[[], float]) -> Copy:
    """Measures from when the cluster has half of the records until it has all."""
    count = _counter(cluster)

    def sample(least: int) -> tuple[float, ...] | None:
        found = count(), time.monotonic(), cluster.cpu_seconds(), other_cpu_seconds()
        return found if found[0] >= least else None

    first, last = (until(f"{it} records", _LIMIT_S, lambda: sample(it), poll_s=0.05) for it in (records // 2, records))
    copied, seconds, own, other = (after - before for before, after in zip(first, last, strict=True))
    assert copied > records / 4, "the copy was too fast to measure: raise --mebibytes"
    gigabytes = copied * _RECORD_BYTES / 1e9
    return Copy(gigabytes * 1000 / seconds, (own + other) / gigabytes, other / gigabytes)


def _counter(cluster: OttlaProcesses | KafkaNodes) -> Callable[[], int]:
    """Returns a function that sums the high watermarks. It asks each broker for all, and only leaders have one."""
    servers = [server.split(":") for server in cluster.bootstrap.split(",")]
    clients = [Client((host, int(port))) for host, port in servers]
    rows = [dict(PartitionIndex=index, CurrentLeaderEpoch=-1, Timestamp=-1) for index in range(_PARTITIONS)]
    wanted = [dict(Name=topic, Partitions=rows) for topic in _TOPICS]

    def count() -> int:
        responses = (client.call("ListOffsets", 7, ReplicaId=-1, Topics=wanted) for client in clients)
        return sum(max(0, row["Offset"]) for it in responses for topic in it["Topics"] for row in topic["Partitions"])

    return count


if __name__ == "__main__":
    sys.exit(main())
