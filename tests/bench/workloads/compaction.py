"""The log cleaner: its rate, its memory, and its effect on a producer."""

import random
import time
from collections.abc import Callable, Iterator

from confluent_kafka import Producer

from bench.measurement import Measurement, p99
from bench.run import Run
from harness import topics
from harness.compacted import SETTINGS, Topic
from harness.local import LocalCluster

_RECORD_BYTES = 256
_KEY_BYTES = 16
_LIMIT_S = 600


def setup(run: Run) -> None:
    """Starts a cluster whose cleaner runs promptly."""
    cluster = run.start(SETTINGS | ({"log.segment.delete.delay.ms": "1000"} if run.system.is_kafka else {}))
    topics.create(cluster.bootstrap, "probe", partitions=3)


def measure(run: Run, *, mebibytes: int = 1024, keys: int = 1_000_000) -> Iterator[Measurement]:
    """Fills one partition on one broker with random keys, and then switches it to `cleanup.policy=compact`.

    Meanwhile a producer sends 500 records a second with acks=all to another topic on all three brokers.
    """
    for codec in ("none", "zstd"):
        topic = _fill(run.cluster, codec, mebibytes, keys)
        producer = Producer({**topic.client, "enable.idempotence": True, "linger.ms": 0})
        _p99_ms(producer, lambda elapsed: elapsed > 2)  # Lets the disk finish the fill.
        yield Measurement(f"{codec}: producer p99 before, ms", _p99_ms(producer, lambda elapsed: elapsed > 3))
        memory = []

        def is_clean(_: float) -> bool:
            memory.append(run.cluster.rss_bytes(1))
            if run.system.is_kafka:
                return topic.name in (run.cluster.data_dir(1) / "cleaner-offset-checkpoint").read_text()
            return any("log compacted" in it and topic.name in it for it in run.cluster.log_tail(1, 20).splitlines())

        topic.configure("cleanup.policy", "compact")
        began = time.monotonic()
        yield Measurement(f"{codec}: producer p99 while cleaning, ms", _p99_ms(producer, is_clean))
        yield Measurement(f"{codec}: cleaning rate, MiB/s", mebibytes / (time.monotonic() - began), more_is_better=True)
        yield Measurement(f"{codec}: peak memory of the node, MiB", max(memory) / 2**20)
        left = sum(path.stat().st_size for path in topic.directory(1).glob("*.log"))
        yield Measurement(f"{codec}: log afterwards, MiB", left / 2**20)
        topic.admin.delete_topics([topic.name])[topic.name].result(_LIMIT_S)


def _fill(cluster: LocalCluster, codec: str, mebibytes: int, keys: int) -> Topic:
    topic = Topic(cluster, {"segment.bytes": str(128 << 20)}, [1])
    numbers = random.Random(1)
    # Hexadecimal digits compress to a half.
    values = [numbers.randbytes((_RECORD_BYTES - _KEY_BYTES) // 2).hex().encode() for _ in range(4096)]
    count = (mebibytes << 20) // _RECORD_BYTES
    topic.put(((b"%016d" % int(numbers.random() * keys), values[n % 4096]) for n in range(count)), codec, batch=256)
    topic.configure("segment.ms", "1")
    while not any(int(path.stem) >= count for path in topic.directory(1).glob("*.log")):
        topic.put([(b"roll", b"closes the last segment")])
    return topic


def _p99_ms(producer: Producer, is_done: Callable[[float], bool]) -> float:
    """Sends until `is_done(seconds elapsed)`; latency counts from when each record was due."""
    began = time.monotonic()
    latencies = []
    for number in range(_LIMIT_S * 500):
        due = began + number / 500
        while time.monotonic() < due:
            producer.poll(0.001)
        producer.produce(
            "probe", b"x" * 100, partition=number % 3,
            on_delivery=lambda _error, _message, due=due: latencies.append(time.monotonic() - due),
        )
        if number % 20 == 19 and is_done(due - began):
            producer.flush(_LIMIT_S)
            return p99(latencies) * 1000
    raise TimeoutError("the cleaner did not finish")
