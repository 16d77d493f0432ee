"""`ottla mirror` against MirrorMaker 2."""

import os
import signal
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from bench.clients import java
from bench.measurement import Measurement
from bench.run import Run
from harness.codec import Client
from harness.kafka import KafkaNodes
from harness.ottla import OttlaProcesses
from harness.process import Process
from harness.waiting import until

_RATE_RATIO_MIN = 3
_CPU_RATIO_MAX = 0.25
_TOPICS = ("measured-0", "measured-1")
_PARTITIONS = 3
_RECORD_BYTES = 1024
_LIMIT_S = 3600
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


def setup(run: Run, *, mebibytes: int = 1024) -> None:
    """Starts the source and fills its topics, with one replica because only leaders are read."""
    run.launch(KafkaNodes(java.home(), heap="1g"))
    for topic in _TOPICS:
        run.cli(f"topic create {topic} -p {_PARTITIONS} -r 1")
        load = f"--topic {topic} --record-bytes {_RECORD_BYTES} --batch-bytes {64 << 10} --warm-up 0s --duration 100s"
        for left in range(2 * mebibytes // len(_TOPICS), 0, -512):
            run.cli(f"bench produce {load} --disk-mib {min(left, 512)}")
    os.sync()
    _mirror(run, _counter(run.cluster)())  # Warms up Kafka's fetches.


def measure(run: Run) -> Iterator[Measurement]:
    """Copies the same topics from Apache Kafka into three new Ottla nodes, with MirrorMaker 2 and with a mirror.

    The topics hold twice `mebibytes`. The copy of the first half is not measured, which leaves out MirrorMaker's start
    and its JIT compilation. The CPU time is that of the Ottla nodes plus MirrorMaker's process, without the source.
    """
    records = _counter(run.cluster)()
    theirs = _mirror_maker(run, records)
    rate = Measurement("MirrorMaker 2: MB/s", theirs.mb_per_s, more_is_better=True)
    cpu = Measurement("MirrorMaker 2: CPU seconds per GB", theirs.cpu)
    yield from (rate, cpu)
    yield Measurement("MirrorMaker's process alone: CPU seconds per GB", theirs.cpu_of_mirror_maker)
    ours = _mirror(run, records)
    yield Measurement("mirror: MB/s", ours.mb_per_s, more_is_better=True, control=rate.name, limit=_RATE_RATIO_MIN)
    yield Measurement("mirror: CPU seconds per GB", ours.cpu, control=cpu.name, limit=_CPU_RATIO_MAX)


def _mirror(run: Run, records: int) -> Copy:
    with run.child() as destination:
        destination.start(_SETTINGS)
        destination.cli(f"mirror create measured --source {run.cluster.bootstrap} --topics {'|'.join(_TOPICS)}")
        return _measure(destination.cluster, records, lambda: 0)


def _mirror_maker(run: Run, records: int) -> Copy:
    with run.create(_SETTINGS) as cluster:
        values = _MIRROR_MAKER | {"kafka.bootstrap.servers": run.cluster.bootstrap}
        values["ottla.bootstrap.servers"] = cluster.bootstrap
        config = cluster.directory / "mm2.properties"
        log = cluster.directory / "mm2.log"
        config.write_text("".join(f"{key}={value}\n" for key, value in values.items()))
        command = [java.home() / "bin/connect-mirror-maker.sh", config]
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
