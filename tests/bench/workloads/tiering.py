"""What tiered storage costs and saves, with an S3 server on the same machine."""

import os
import subprocess
import tempfile
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from bench.measurement import Measurement
from bench.run import Run
from harness import http, raw, requests, stores
from harness.waiting import until

_TOPIC = "measured"
_RECORD_BYTES = 1024
_LIMIT_S = 3600
_EARLIEST_LOCAL = -4
_LOAD = f"--topic {_TOPIC} --record-bytes {_RECORD_BYTES} --batch-bytes {256 << 10}"
_SETTINGS = {"log.retention.check.interval.ms": "1000", "ottla.balancer.enable": "false"}

_rate = partial(Measurement, more_is_better=True)


def measure(run: Run, *, mebibytes: int = 1024, store: str = stores.MINIO) -> Iterator[Measurement]:
    """Compares new clusters with and without tiering. `store` is minio or seaweedfs.

    Measures the rate of `ottla bench produce`, the time to add a replica to a partition with all and with 5 % of its
    bytes on the broker, and `ottla consume` from the bucket against a plain download of the same objects.
    """
    assert store in stores.SERVERS, f"unknown store: {store}"
    with run.child() as local:
        local.start(_SETTINGS)
        produced = _rate("produce without tiering, MB/s", _produce(local, mebibytes, tiered=False))
    with run.child() as local:
        local.start(_SETTINGS)
        _fill(local, mebibytes, tiered=False)
        added = Measurement("add a replica without tiering, ms", _add_replica(local))
    with run.child() as tiered:
        _start_tiered(tiered, store)
        yield produced
        yield _rate("produce, MB/s", _produce(tiered, mebibytes, tiered=True), control=produced.name, limit=0.85)
    with run.child() as tiered:
        bucket = _start_tiered(tiered, store)
        remote_records = _fill(tiered, mebibytes, tiered=True)
        download = _rate("HTTP download, MB/s", _download(bucket))
        yield download
        yield _rate("consume from the bucket, MB/s", _consume(tiered, remote_records), control=download.name, limit=0.7)
        yield added
        yield Measurement("add a replica, ms", _add_replica(tiered), control=added.name, limit=1 / 8)


def _start_tiered(run: Run, store: str) -> stores.S3:
    """Starts an empty S3 server, and a cluster that uses it."""
    directory = Path(run.enter_context(tempfile.TemporaryDirectory(dir=run.directory)))
    bucket = stores.S3(run.enter_context(stores.serve(store, directory)))
    run.start(_SETTINGS | bucket.settings)
    return bucket


def _produce(run: Run, mebibytes: int, tiered: bool) -> float:
    run.cli(f"topic create {_TOPIC} -p 3 -r 3 -c remote.storage.enable={str(tiered).lower()}")
    os.sync()
    report = run.json(f"bench produce {_LOAD} --warm-up 0s --duration 100s --disk-mib {3 * mebibytes}")
    if tiered:  # A rate means little if the uploads fell behind.
        nodes = run.cluster.nodes.values()
        uploaded = sum(http.metric(node.http, "ottla_remote_written_bytes_total") or 0 for node in nodes)
        run.console.step(f"  {uploaded / (report['records'] * _RECORD_BYTES):.0%} was uploaded when the producer ended")
    return report["mb_per_s"]


def _fill(run: Run, mebibytes: int, tiered: bool) -> int:
    """Fills one partition on broker 1, and returns the number of records that are only in the bucket."""
    size = mebibytes << 20
    segment = max(1 << 20, size // 100)
    configs = f"-c segment.bytes={segment} -c min.insync.replicas=1"
    if tiered:
        configs += f" -c remote.storage.enable=true -c local.retention.bytes={max(1, size // 20 - segment // 2)}"
    run.cli(f"topic create {_TOPIC} --replicas 1 {configs}")
    for left in range(mebibytes, 0, -1024):
        run.cli(f"bench replay {_LOAD} --warm-up 0s --duration 100s --disk-mib {min(left, 1024)}")

    def offset(timestamp: int) -> int:
        wanted = requests.list_offsets(_TOPIC, 0, timestamp)
        return requests.listed_offset(raw.call(_address(run), "ListOffsets", 8, **wanted))[1]

    end = offset(-1)
    remote = 0
    if tiered:
        tail = (size // 20 + segment) // _RECORD_BYTES
        until("the uploads", _LIMIT_S, lambda: end - offset(_EARLIEST_LOCAL) <= tail, poll_s=0.5)
        remote = offset(_EARLIEST_LOCAL)
        run.console.step(f"  {1 - remote / end:.1%} of {end:,} records are local")
    os.sync()
    return remote


def _download(store: stores.S3) -> float:
    names = [name for name in store.names("logs/") if name.endswith(".segment")]
    buffer = bytearray(1 << 20)
    size = 0
    began = time.monotonic()
    for name in names:
        with store.server.open("GET", store.path(name)) as response:
            assert response.status == 200, name
            while count := response.readinto(buffer):
                size += count
    return size / 1e6 / (time.monotonic() - began)


def _consume(run: Run, records: int) -> float:
    options = ["--from-beginning", "-n", str(records), "-f", "%o\\n", "-b", run.cluster.bootstrap]
    began = time.monotonic()
    subprocess.run([run.client, "consume", _TOPIC, *options], stdout=subprocess.DEVNULL, check=True)
    return records * _RECORD_BYTES / 1e6 / (time.monotonic() - began)


def _add_replica(run: Run) -> float:
    began = time.monotonic()
    run.cli(f"topic reassign execute {_TOPIC}:0=1,2")
    until("the new replica", _LIMIT_S, lambda: 2 in raw.describe([_address(run)], _TOPIC)[0].isr, poll_s=0.01)
    return (time.monotonic() - began) * 1000


def _address(run: Run) -> tuple[str, int]:
    node = run.cluster.nodes[1]
    return node.host, node.kafka_port
