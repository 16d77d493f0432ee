"""The console's search of a whole topic."""

import html
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from bench.measurement import Measurement
from bench.run import Run
from harness import topics
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses

_RECORD_BYTES = 512
_PARTITIONS = 6
_MATCHES = 8
_SEARCHES = {"text": "q=needle", "text, oldest first": "q=needle&order=oldest", "field": "field=user.name%3Dneedle"}


def setup(run: Run, *, mebibytes: int = 1024) -> None:
    """Starts a cluster and fills the topic."""
    _populate(run.start(), (mebibytes << 20) // _RECORD_BYTES)


def measure(run: Run) -> Iterator[Measurement]:
    """Searches uncompressed JSON records on three brokers, with `kcat | grep` as the control."""
    yield from _search(run.cluster, "kcat and grep", partial(_kcat, run.cluster), None)
    site = Site(run.cluster.nodes[1].http)
    for name, query in _SEARCHES.items():
        yield from _search(run.cluster, f"search by {name}", partial(_console, site, query), "kcat and grep, s")


def _search(
    cluster: OttlaProcesses, name: str, count_matches: Callable[[], int], control: str | None
) -> Iterator[Measurement]:
    peak = cluster.rss_bytes(1)
    with ThreadPoolExecutor(1) as pool:
        began = time.perf_counter()
        running = pool.submit(count_matches)
        while wait([running], 0.02).not_done:
            peak = max(peak, cluster.rss_bytes(1))
    assert running.result() == _MATCHES
    yield Measurement(f"{name}, s", time.perf_counter() - began, control=control)
    yield Measurement(f"{name}: peak memory of node 1, MiB", peak / 2**20, max)


def _populate(cluster: OttlaProcesses, count: int) -> None:
    admin = topics.admin(cluster.bootstrap)
    admin.create_topics([NewTopic("haystack", _PARTITIONS, 1)])["haystack"].result(30)
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(count):
        name = "someone" if number % (count // _MATCHES) else "needle"
        value = f'{{"id":{number},"user":{{"name":"{name}"}},"note":"{"an ordinary line of text " * 20}'
        producer.produce("haystack", value[: _RECORD_BYTES - 2] + '"}', partition=number % _PARTITIONS)
        if number % 50_000 == 0:
            producer.flush(60)
    assert producer.flush(60) == 0


def _kcat(cluster: OttlaProcesses) -> int:
    # With its defaults, librdkafka pauses for a second whenever its queue is full, and waits at the end of the log.
    tuning = "-X queued.min.messages=10000000 -X queued.max.messages.kbytes=2000000 -X fetch.wait.max.ms=10"
    command = f"kcat -C -q -e -b {cluster.bootstrap} -t haystack {tuning} | LC_ALL=C grep -cF needle"
    return int(subprocess.check_output(command, shell=True, timeout=300))


def _console(site: Site, query: str) -> int:
    url = f"{site.url}topics/haystack/messages?{query}"
    matches = 0
    page = site.session.get(url, timeout=60).text
    while True:
        matches += page.count("data-message=")
        if not (cursor := re.search('name="cursor" value="(.*?)"', page)[1]):
            return matches
        page = site.session.post(url, {"cursor": html.unescape(cursor)}, timeout=60).text
