"""The console's page times and memory. Each topic has 10 partitions, three replicas and one group."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from bench.measurement import Measurement
from bench.run import Run
from harness import http, topics
from harness.clients import librdkafka
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses

_PAGES = (
    "/", "/topics", "/topics/topic-0", "/topics/topic-0/settings", "/topics/topic-0/messages", "/groups",
    "/groups/view?id=group-0", "/groups/reset?id=group-0&to=earliest", "/registry", "/transactions", "/security",
)
_SMALL_TOPICS = 25
_PARTITIONS = 10
_TOPICS_PER_REQUEST = 50
_LIMIT_S = 120


def memory(run: Run) -> Iterator[Measurement]:
    """Measures an idle node's resident memory before the first request and after every page was loaded."""
    cluster = run.start()
    _populate(cluster, 1)
    yield Measurement("before, MiB", cluster.rss_bytes(1) / 2**20)
    for path in _PAGES * 10:
        _load_ms(cluster, path)
    yield Measurement("after, MiB", cluster.rss_bytes(1) / 2**20)


def pages(run: Run, *, topic_count: int = 1000, loads: int = 101) -> Iterator[Measurement]:
    """Compares page times on a large cluster with those on one of 25 topics, which fill one page of each list."""
    small = _pages_ms(run, _SMALL_TOPICS, loads)
    large = _pages_ms(run, topic_count, loads)
    for path in _PAGES:
        control = Measurement(f"`{path}`, small, ms", small[path])
        yield control
        yield Measurement(f"`{path}`, large, ms", large[path], control=control.name)


def _pages_ms(run: Run, count: int, loads: int) -> dict[str, list[float]]:
    with run.create() as cluster:
        _populate(cluster, count)
        site = Site(cluster.nodes[1].http)
        site.wait("", "The cluster is healthy.")
        site.wait("groups", f"of {count:,}" if count > _SMALL_TOPICS else f"group-{count - 1}")
        times = [{path: _load_ms(cluster, path) for path in _PAGES} for _ in range(loads)]
    return {path: [load[path] for load in times] for path in _PAGES}


def _populate(cluster: OttlaProcesses, count: int) -> None:
    admin = topics.admin(cluster.bootstrap)
    wanted = [NewTopic(f"topic-{number}", _PARTITIONS, 3) for number in range(count)]
    for start in range(0, count, _TOPICS_PER_REQUEST):
        batch = wanted[start : start + _TOPICS_PER_REQUEST]
        for created in admin.create_topics(batch, request_timeout=_LIMIT_S).values():
            created.result()
        # An acknowledgement shows that the brokers have caught up with creating logs.
        _produce(cluster, batch[-1].topic, 1)
    _produce(cluster, "topic-0", 100)
    with ThreadPoolExecutor(8) as pool:
        offsets = [0] * _PARTITIONS
        list(pool.map(lambda n: librdkafka.commit(admin, f"group-{n}", f"topic-{n}", *offsets), range(count)))


def _load_ms(cluster: OttlaProcesses, path: str) -> float:
    began = time.perf_counter()
    response = http.get(cluster.nodes[1].http, path, _LIMIT_S)
    assert response and response[0] == 200, f"{path}: {response}"
    return (time.perf_counter() - began) * 1000


def _produce(cluster: OttlaProcesses, topic: str, count: int) -> None:
    records = (dict(value=str(number), partition=0) for number in range(count))
    librdkafka.send(Producer({"bootstrap.servers": cluster.bootstrap}), topic, records)
