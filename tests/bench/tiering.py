"""What tiered storage costs and saves, with an S3 server on the same machine.

Each round has new clusters. It measures the rate of `ottla bench produce` with tiering on and off, `ottla consume` from
the bucket against a plain download of the same objects, and the time to add a replica to a partition with 5 % of its
bytes on the broker and with all of them. The run fails if a median ratio misses its target.
"""

import argparse
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from statistics import median

from bench import page
from faults.operations.steps import Operator
from harness import http, raw, requests, stores, target
from harness.console import Console
from harness.local import run_directory
from harness.ottla import OttlaProcesses
from harness.scenario import SKIPPED, Skipped
from harness.waiting import until

_HEADER = ("what", "baseline", "tiered", "ratio", "target")
_PRODUCE = "produce, MB/s; baseline: tiering off"
_READ = "consume from the bucket, MB/s; baseline: HTTP download"
_ADD = "add a replica, ms; baseline: tiering off"
#: The least ratio of each rate, and the largest of the time.
_TARGETS = {_PRODUCE: 0.85, _READ: 0.70, _ADD: 1 / 8}
_TOPIC, _RECORD_BYTES, _LIMIT_S, _EARLIEST_LOCAL = "measured", 1024, 3600, -4
_LOAD = f"--topic {_TOPIC} --record-bytes {_RECORD_BYTES} --batch-bytes {256 << 10}"
_SETTINGS = {"log.retention.check.interval.ms": "1000", "ottla.balancer.enable": "false"}

#: The baseline and the tiered value, by the names in `_TARGETS`.
Round = dict[str, tuple[float, float]]


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.tiering", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--store", choices=stores.SERVERS, default=stores.MINIO, help="default: %(default)s")
    parser.add_argument("--mebibytes", type=int, default=1024, help="written in each phase (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console = Console()
    try:
        rounds = [_measure(arguments, console) for _ in range(arguments.rounds)]
    except Skipped as reason:
        console.step(str(reason))
        return SKIPPED
    rows, violations = [], []
    for name, limit in _TARGETS.items():
        ratio = median(it[name][1] / it[name][0] for it in rounds)
        goal = f"{'at most' if name == _ADD else 'at least'} {limit:.3g}"
        rows.append((name, *(f"{median(it[name][at] for it in rounds):,.0f}" for at in (0, 1)), f"{ratio:.2f}", goal))
        if ratio > limit if name == _ADD else ratio < limit:
            violations.append(f"{name}: the ratio is {ratio:.2f}, and should be {goal}")
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"median of {len(rounds)} rounds of {arguments.mebibytes:,} MiB on {arguments.store}"
        page.replace(arguments.page, "tiering", how, "bench.tiering", _HEADER, rows)
    console.verdict(violations, "tiering")
    return int(bool(violations))


def _measure(arguments: argparse.Namespace, console: Console) -> Round:
    rates, times = [], []
    for tiered in (False, True):
        with _cluster(arguments, tiered) as (operator, _):
            rates.append(_produce(operator, arguments.mebibytes, tiered, console))
        with _cluster(arguments, tiered) as (operator, store):
            remote_records = _fill(operator, arguments.mebibytes, tiered, console)
            if store:
                reads = _download(store), _consume(operator, remote_records)
            times.append(_add_replica(operator))
    found = {_PRODUCE: tuple(rates), _READ: reads, _ADD: tuple(times)}
    for name, (baseline, value) in found.items():
        console.step(f"{name}: {value:,.0f} against {baseline:,.0f}")
    return found


@contextmanager
def _cluster(arguments: argparse.Namespace, tiered: bool) -> Iterator[tuple[Operator, stores.S3 | None]]:
    """Runs three nodes, with an empty S3 server if `tiered`."""
    if not tiered:
        with OttlaProcesses(arguments.binary, extra=_SETTINGS) as cluster:
            yield Operator(arguments.binary, cluster), None
        return
    directory = run_directory("store")
    with stores.serve(arguments.store, directory) as server:
        store = stores.S3(server)
        with OttlaProcesses(arguments.binary, extra=_SETTINGS | store.settings) as cluster:
            yield Operator(arguments.binary, cluster), store
    shutil.rmtree(directory)


def _produce(operator: Operator, mebibytes: int, tiered: bool, console: Console) -> float:
    operator.run(f"topic create {_TOPIC} -p 3 -r 3 -c remote.storage.enable={str(tiered).lower()}")
    os.sync()
    report = operator.json(f"bench produce {_LOAD} --warm-up 0s --duration 100s --disk-mib {3 * mebibytes}")
    if tiered:  # A rate means little if the uploads fell behind.
        nodes = operator.cluster.nodes.values()
        uploaded = sum(http.metric(node.http, "ottla_remote_written_bytes_total") or 0 for node in nodes)
        console.step(f"{uploaded / (report['records'] * _RECORD_BYTES):.0%} was uploaded when the producer ended")
    return report["mb_per_s"]


def _fill(operator: Operator, mebibytes: int, tiered: bool, console: Console) -> int:
    """Fills one partition on broker 1, and returns the number of records that are only in the bucket."""
    size = mebibytes << 20
    segment = max(1 << 20, size // 100)
    configs = f"-c segment.bytes={segment} -c min.insync.replicas=1"
    if tiered:
        configs += f" -c remote.storage.enable=true -c local.retention.bytes={max(1, size // 20 - segment // 2)}"
    operator.run(f"topic create {_TOPIC} --replicas 1 {configs}")
    for left in range(mebibytes, 0, -1024):
        operator.run(f"bench replay {_LOAD} --warm-up 0s --duration 100s --disk-mib {min(left, 1024)}")

    def offset(timestamp: int) -> int:
        wanted = requests.list_offsets(_TOPIC, 0, timestamp)
        return requests.listed_offset(raw.call(_address(operator), "ListOffsets", 8, **wanted))[1]

    end, remote = offset(-1), 0
    if tiered:
        tail = (size // 20 + segment) // _RECORD_BYTES
        until("the uploads", _LIMIT_S, lambda: end - offset(_EARLIEST_LOCAL) <= tail, poll_s=0.5)
        remote = offset(_EARLIEST_LOCAL)
        console.step(f"{1 - remote / end:.1%} of {end:,} records are local")
    os.sync()
    return remote


def _download(store: stores.S3) -> float:
    names = [name for name in store.names("logs/") if name.endswith(".segment")]
    buffer, size, began = bytearray(1 << 20), 0, time.monotonic()
    for name in names:
        with store.server.open("GET", store.path(name)) as response:
            assert response.status == 200, name
            while count := response.readinto(buffer):
                size += count
    return size / 1e6 / (time.monotonic() - began)


def _consume(operator: Operator, records: int) -> float:
    options = ["--from-beginning", "-n", str(records), "-f", "%o\\n", "-b", operator.cluster.bootstrap]
    began = time.monotonic()
    subprocess.run([operator.binary, "consume", _TOPIC, *options], stdout=subprocess.DEVNULL, check=True)
    return records * _RECORD_BYTES / 1e6 / (time.monotonic() - began)


def _add_replica(operator: Operator) -> float:
    began = time.monotonic()
    operator.run(f"topic reassign execute {_TOPIC}:0=1,2")
    until("the new replica", _LIMIT_S, lambda: 2 in raw.describe([_address(operator)], _TOPIC)[0].isr, poll_s=0.01)
    return (time.monotonic() - began) * 1000


def _address(operator: Operator) -> tuple[str, int]:
    node = operator.cluster.nodes[1]
    return node.host, node.kafka_port


if __name__ == "__main__":
    sys.exit(main())
