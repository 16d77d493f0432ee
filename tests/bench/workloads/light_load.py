"""A light, steady load of keyed records with readers, which is what most clusters have most of the time."""

import os
import struct
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

from confluent_kafka import Consumer, Producer

from bench.measurement import Measurement, p50, p99
from bench.run import Run
from bench.usage import ClientResult, measure_client
from harness import topics

_RATE = 1000
_PARTITIONS = 100
_VALUE_BYTES = 1024
_WARM_UP_S = 3
_LIMIT_S = 60
#: The start of each value: when it was sent, in seconds of the monotonic clock.
_SENT_AT = struct.Struct("d")


def measure(run: Run, *, seconds: int = 10) -> Iterator[Measurement]:
    """Two librdkafka producers send 1,000 keyed records of 1 KiB a second to 100 partitions, and two groups read them.

    Latency is the time from send to receipt.
    """
    config = {"bootstrap.servers": run.cluster.bootstrap, **topics.CLIENT}
    with run.topic(partitions=_PARTITIONS) as topic, ExitStack() as stack:
        producers = [Producer({**config, "enable.idempotence": True}) for _ in range(2)]
        consumers = []
        for group in range(2):
            consumer = Consumer({**config, "group.id": f"{topic}-{group}", "auto.offset.reset": "earliest"})
            consumer.subscribe([topic])
            consumers.append(stack.enter_context(closing(consumer)))
        _exchange(producers, consumers, topic, _WARM_UP_S)
        yield from measure_client(run.cluster, "records", lambda: _exchange(producers, consumers, topic, seconds))


def _exchange(producers: list[Producer], consumers: list[Consumer], topic: str, seconds: int) -> ClientResult:
    records = _RATE * seconds
    padding = os.urandom(_VALUE_BYTES - _SENT_AT.size)
    with ThreadPoolExecutor(len(consumers)) as pool:
        readers = [pool.submit(_read, consumer, records) for consumer in consumers]
        began = time.monotonic()
        for number in range(records):
            time.sleep(max(0.0, began + number / _RATE - time.monotonic()))
            producer = producers[number % len(producers)]
            producer.produce(topic, _SENT_AT.pack(time.monotonic()) + padding, b"%d" % number)
            producer.poll(0)
        latencies_ms = [latency for reader in readers for latency in reader.result()]
    rate = records / (time.monotonic() - began)
    assert not any(producer.flush(_LIMIT_S) for producer in producers)
    return ClientResult(records, rate, p50(latencies_ms), p99(latencies_ms))


def _read(consumer: Consumer, records: int) -> list[float]:
    """Returns the latency of each record in milliseconds."""
    latencies_ms = []
    for _ in range(records):
        message = consumer.poll(_LIMIT_S)
        if message is None or message.error():
            raise RuntimeError(f"no record within {_LIMIT_S} s: {message and message.error()}")
        (sent_at,) = _SENT_AT.unpack_from(message.value())
        latencies_ms.append((time.monotonic() - sent_at) * 1000)
    return latencies_ms
