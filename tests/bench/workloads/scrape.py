"""What scraping `/metrics` costs a cluster with many partitions and lagging groups."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from bench.clients import librdkafka
from bench.measurement import Measurement
from bench.run import Run
from bench.usage import touch_memory
from harness import http, topics
from harness.clients.librdkafka import commit_offsets
from harness.ottla import OttlaProcesses
from harness.waiting import until

_INTERVAL_S = 15
_SCRAPES = 10
_LIMIT_S = 300
#: The default `ottla.metrics.sample.interval.ms`.
_SAMPLE_S = 10
_PARTITIONS_PER_TOPIC = 100
_PARTITIONS_PER_GROUP = 10


def setup(run: Run, *, topic_count: int = 100) -> None:
    """Creates topics and groups, each one record behind in one of its partitions."""
    cluster = run.start()
    admin = topics.admin(cluster.bootstrap)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    names = [f"topic-{number}" for number in range(topic_count)]
    commits = {}
    for topic in names:
        admin.create_topics([NewTopic(topic, _PARTITIONS_PER_TOPIC, 3)])[topic].result(_LIMIT_S)
    for topic in names:
        for first in range(0, _PARTITIONS_PER_TOPIC, _PARTITIONS_PER_GROUP):
            producer.produce(topic, b"value", partition=first)
            offsets = [TopicPartition(topic, first + index, 0) for index in range(_PARTITIONS_PER_GROUP)]
            commits[f"{topic}-group-{first}"] = offsets
    assert producer.flush(_LIMIT_S) == 0
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda commit: commit_offsets(admin, *commit), commits.items()))

    def lag() -> float:
        lines = "".join(_scrape(cluster)).splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith("kafka_consumergroup_lag_sum"))

    until("the lag of every group", _LIMIT_S, lambda: lag() == len(commits), poll_s=2)


def measure(run: Run, *, mebibytes: int = 512) -> Iterator[Measurement]:
    """Measures the CPU time of a scrape, and its effect on a producer. Each topic has 100 partitions and 10 groups.

    A scrape every 15 s changes the produce rate by less than the noise between runs. So the nodes are scraped every
    second, and the loss is scaled down.
    """
    cluster = run.cluster
    nodes = len(cluster.nodes)
    before = cluster.cpu_seconds()
    time.sleep(_SAMPLE_S)
    rested = cluster.cpu_seconds()
    yield Measurement("idle node with lag sampling, % of a core", 100 * (rested - before) / _SAMPLE_S / nodes)
    for _ in range(_SCRAPES):
        largest = max(_scrape(cluster), key=len)
    yield Measurement("CPU per scrape, ms", 1000 * (cluster.cpu_seconds() - rested) / _SCRAPES / nodes)
    yield Measurement("largest page, series", sum(not line.startswith("#") for line in largest.splitlines()))
    yield Measurement("largest page, MiB", len(largest) / 2**20)
    rates = {scraped: _produce(run, mebibytes, scraped) for scraped in run.alternate((False, True))}
    yield Measurement("records/s without scrapes", rates[False], more_is_better=True)
    yield Measurement("records/s with a scrape of every node each second", rates[True], more_is_better=True)
    loss = 1 - rates[True] / rates[False]
    yield Measurement(f"loss, scaled to a scrape every {_INTERVAL_S} s, %", 100 * loss / _INTERVAL_S)


def _scrape(cluster: OttlaProcesses) -> list[str]:
    responses = [http.get(node.http, "/metrics", 30) for node in cluster.nodes.values()]
    assert all(response and response[0] == 200 for response in responses)
    return [body for _, body in responses]


def _produce(run: Run, mebibytes: int, scraped: bool) -> float:
    """Returns the records per second of one run."""
    done = threading.Event()

    def scrape() -> None:
        due = time.monotonic()
        while scraped and not done.wait(due - time.monotonic()):
            _scrape(run.cluster)
            due += 1

    with run.topic() as topic, ThreadPoolExecutor() as pool:
        touch_memory()
        scraper = pool.submit(scrape)
        try:
            return librdkafka.produce(run, topic, mebibytes << 10).records_per_s
        finally:
            done.set()
            scraper.result()
