"""A producer's latency while the balancer fills a new broker, against its latency just before.

One librdkafka producer with acks=all writes to the topic that moves, so its latency includes the changes of leader. The
brokers have their default settings. The fourth broker already runs, empty, during the first phase. Each round has a new
cluster. The run fails if the median round's p99 more than doubles.
"""

import argparse
import os
import sys
import time
from pathlib import Path
from statistics import median

from confluent_kafka import Producer

from bench import page
from faults.operations.steps import Operator
from harness import http, target, topics
from harness.console import Console
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.properties import DEFAULT_LEADER_RETURN
from harness.waiting import until

_HEADER = ("what", "before", "during the moves", "ratio")
_TOPIC, _PARTITIONS, _RECORD_BYTES = "moved", 48, 1024
_FILL_RECORD_BYTES = 64 << 10
#: librdkafka's defaults, which `SteadyLoad` shortens.
_CLIENT = {"retry.backoff.ms": 100, "retry.backoff.max.ms": 1000}
_SHARES = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "maximum": 1}
_P99_RATIO_MAX = 2
_WARM_UP_S, _LIMIT_S = 3, 600

#: Milliseconds before and during the moves, by the names in `_SHARES`.
Round = dict[str, tuple[float, float]]


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.balancer", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--mebibytes", type=int, default=1024, help="on each broker at first (default: %(default)s)")
    parser.add_argument("--rate", type=float, default=500, help="records of 1 KiB per second (default: %(default)s)")
    parser.add_argument("--seconds", type=float, default=20, help="before the moves (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console = Console()
    rounds = [_measure(arguments, console) for _ in range(arguments.rounds)]
    ratios = {name: median(it[name][1] / it[name][0] for it in rounds) for name in _SHARES}
    rows = [
        (f"produce {name}, ms", *(f"{median(it[name][at] for it in rounds):,.1f}" for at in (0, 1)), f"{ratio:.2f}")
        for name, ratio in ratios.items()
    ]
    console.table(_HEADER, rows)
    if arguments.page:
        page.replace(arguments.page, "balancer", f"median of {len(rounds)} rounds", "bench.balancer", _HEADER, rows)
    violations = [f"the p99 is over {_P99_RATIO_MAX} times its baseline"] if ratios["p99"] > _P99_RATIO_MAX else []
    console.verdict(violations, "balancer")
    return int(bool(violations))


def _measure(arguments: argparse.Namespace, console: Console) -> Round:
    # All nodes share one disk, which may be nearly full.
    settings = {"ottla.balancer.disk.percent.max": "100", **DEFAULT_LEADER_RETURN}
    with OttlaProcesses(arguments.binary, extra=settings) as cluster:
        operator = Operator(arguments.binary, cluster)
        _fill(cluster, arguments.mebibytes)
        cluster.add_broker(4, settings)
        os.sync()
        with SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, arguments.rate, _RECORD_BYTES, _CLIENT) as load:
            began = time.monotonic() + _WARM_UP_S
            time.sleep(_WARM_UP_S + arguments.seconds)
            assert not _received(cluster), "the moves began early"
            started = time.monotonic()
            operator.run("cluster balance")  # Skips `ottla.balancer.delay.ms`.
            until("the first copy", _LIMIT_S, lambda: _received(cluster), poll_s=0.1)
            copying = time.monotonic()
            until("the last move", _LIMIT_S, lambda: _is_idle(operator), poll_s=1)
            ended = time.monotonic()
        assert not load.acks.errors, load.acks.errors[:3]
        copied = _received(cluster) / 2**20
    before, during = (
        sorted((ack.acked_at - ack.sent_at) * 1000 for ack in load.acks.acks() if since <= ack.sent_at < end)
        for since, end in ((began, started), (copying, ended))
    )
    found = {name: (_at(before, share), _at(during, share)) for name, share in _SHARES.items()}
    console.step(
        f"broker 4 received {copied:,.0f} MiB in {ended - copying:.1f} s; "
        f"p99 {found['p99'][0]:.1f} ms of {len(before):,} records, then {found['p99'][1]:.1f} ms of {len(during):,}"
    )
    return found


def _fill(cluster: OttlaProcesses, mebibytes: int) -> None:
    topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
    topics.wait_in_sync(cluster, _TOPIC)
    producer, value = Producer({"bootstrap.servers": cluster.bootstrap}), os.urandom(_FILL_RECORD_BYTES)
    for number in range((mebibytes << 20) // len(value)):
        producer.produce(_TOPIC, value, partition=number % _PARTITIONS)
        if number % 1000 == 0:
            producer.flush(_LIMIT_S)
    assert producer.flush(_LIMIT_S) == 0


def _received(cluster: OttlaProcesses) -> float:
    return http.metric(cluster.nodes[4].http, "kafka_server_brokertopicmetrics_replicationbytesin_total") or 0


def _is_idle(operator: Operator) -> bool:
    status = operator.json("cluster balance --dry-run")
    return not status["moving"] + status["planned"]


def _at(latencies: list[float], share: float) -> float:
    return latencies[min(len(latencies) - 1, int(len(latencies) * share))]


if __name__ == "__main__":
    sys.exit(main())
