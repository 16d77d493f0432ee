"""What moving replicas costs a producer."""

import os
import time
from collections.abc import Iterator

from confluent_kafka import Producer

from bench.measurement import Measurement, percentile
from bench.run import Run
from harness import http, topics
from harness.load import SteadyLoad
from harness.ottla import OttlaProcesses
from harness.properties import DEFAULT_LEADER_RETURN
from harness.waiting import until

_TOPIC = "moved"
_PARTITIONS = 48
_FILL_RECORD_BYTES = 64 << 10
#: All nodes share one disk, which may be nearly full.
_SETTINGS = {"ottla.balancer.disk.percent.max": "100", **DEFAULT_LEADER_RETURN}
#: librdkafka's defaults, which `SteadyLoad` shortens.
_CLIENT = {"retry.backoff.ms": 100, "retry.backoff.max.ms": 1000}
_SHARES = {"p50": 0.5, "p99": 0.99, "p99.9": 0.999, "maximum": 1}
_RATIOS_MAX = {"p99": 2}
_WARM_UP_S = 3
_LIMIT_S = 600


def measure(run: Run, *, mebibytes: int = 1024, rate: int = 500, seconds: int = 20) -> Iterator[Measurement]:
    """Compares a producer's latency while the balancer fills a fourth broker with that in the `seconds` before.

    librdkafka writes 1 KiB records with acks=all to the topic that moves, so its latency includes the changes of
    leader. Each broker has `mebibytes` at first. The fourth broker already runs, empty, before the moves.
    """
    cluster = run.start(_SETTINGS)
    _fill(cluster, mebibytes)
    cluster.add_broker(4, {**run.system.settings, **_SETTINGS})
    os.sync()
    with SteadyLoad(cluster.bootstrap, _TOPIC, _PARTITIONS, rate, 1024, _CLIENT) as load:
        began = time.monotonic() + _WARM_UP_S
        time.sleep(_WARM_UP_S + seconds)
        assert not _received(cluster), "the moves began early"
        started = time.monotonic()
        run.cli("cluster balance")  # Skips `ottla.balancer.delay.ms`.
        until("the first copy", _LIMIT_S, lambda: _received(cluster), poll_s=0.1)
        copying = time.monotonic()
        until("the last move", _LIMIT_S, lambda: _is_idle(run), poll_s=1)
        ended = time.monotonic()
    assert not load.acks.errors, load.acks.errors[:3]
    run.console.step(f"  broker 4 received {_received(cluster) / 2**20:,.0f} MiB in {ended - copying:.1f} s")
    for name, share in _SHARES.items():
        before = Measurement(f"{name} before, ms", percentile(share, _latencies_ms(load, began, started)))
        yield before
        during = percentile(share, _latencies_ms(load, copying, ended))
        yield Measurement(f"{name} during the moves, ms", during, control=before.name, limit=_RATIOS_MAX.get(name))


def _latencies_ms(load: SteadyLoad, since: float, end: float) -> list[float]:
    return [(ack.acked_at - ack.sent_at) * 1000 for ack in load.acks.acks() if since <= ack.sent_at < end]


def _fill(cluster: OttlaProcesses, mebibytes: int) -> None:
    topics.create(cluster.bootstrap, _TOPIC, _PARTITIONS)
    topics.wait_in_sync(cluster, _TOPIC)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    value = os.urandom(_FILL_RECORD_BYTES)
    for number in range((mebibytes << 20) // len(value)):
        producer.produce(_TOPIC, value, partition=number % _PARTITIONS)
        if number % 1000 == 0:
            producer.flush(_LIMIT_S)
    assert producer.flush(_LIMIT_S) == 0


def _received(cluster: OttlaProcesses) -> float:
    return http.metric(cluster.nodes[4].http, "kafka_server_brokertopicmetrics_replicationbytesin_total") or 0


def _is_idle(run: Run) -> bool:
    status = run.json("cluster balance --dry-run")
    return not status["moving"] + status["planned"]
