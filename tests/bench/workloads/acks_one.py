"""One producer with acks=1, which Kafka answers from the leader's memory, and Ottla after every replica's fsync."""

import os
import time
from collections.abc import Iterator

from confluent_kafka import KafkaError, Message, Producer

from bench.measurement import Measurement, p50, p99
from bench.run import Run
from harness import topics

_VALUE = os.urandom(1024)
_WARM_UP_S = 2
_LIMIT_S = 60


def measure(run: Run, *, seconds: int = 5) -> Iterator[Measurement]:
    """One confluent-kafka producer sends records of 1 KiB with acks=1: one at a time, and then 1,000 at a time."""
    with run.topic() as topic:
        producer = Producer({"bootstrap.servers": run.cluster.bootstrap, **topics.CLIENT, "acks": 1})
        _send(producer, topic, 1, _WARM_UP_S)
        single = _send(producer, topic, 1, seconds)
        yield Measurement("one at a time: p50, ms", p50(single) * 1000)
        yield Measurement("one at a time: p99, ms", p99(single) * 1000)
        bursts = _send(producer, topic, 1000, seconds)
        yield Measurement("1,000 at a time: per second", 1000 * len(bursts) / sum(bursts), more_is_better=True)


def _send(producer: Producer, topic: str, records: int, seconds: int) -> list[float]:
    """Sends `records` records and waits for their acknowledgements, in a loop. Returns the seconds of each pass."""
    def check(error: KafkaError | None, _: Message) -> None:
        assert error is None, error

    durations = []
    end = time.monotonic() + seconds
    while (began := time.monotonic()) < end:
        for _ in range(records):
            producer.produce(topic, _VALUE, on_delivery=check)
        assert producer.flush(_LIMIT_S) == 0
        durations.append(time.monotonic() - began)
    return durations
