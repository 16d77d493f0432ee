"""The search part of `bench.console`: a scan of a whole topic, beside `kcat | grep`."""

import html
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from functools import partial
from pathlib import Path
from statistics import median

from confluent_kafka import Producer
from confluent_kafka.admin import NewTopic

from features.console.site import Site
from harness import topics
from harness.ottla import OttlaProcesses

_RECORD_BYTES, _PARTITIONS, _MATCHES, _ROUNDS = 512, 6, 8, 3
_SEARCHES = {"text": "q=needle", "text, oldest first": "q=needle&order=oldest", "field": "field=user.name%3Dneedle"}


def rows(binary: Path, mebibytes: int) -> Iterator[tuple[str, ...]]:
    """Searches uncompressed JSON records on three brokers. The baseline of the times is kcat."""
    with OttlaProcesses(binary) as cluster:
        _populate(cluster, mebibytes * 2**20 // _RECORD_BYTES)
        baseline, _ = _measure(cluster, partial(_kcat, cluster))
        before = peak = cluster.rss_bytes(1) / 2**20
        for name, query in _SEARCHES.items():
            seconds, memory = _measure(cluster, partial(_console, Site(cluster.nodes[1].http), query))
            peak = max(peak, memory)
            label = f"search of {mebibytes} MiB by {name}, beside kcat and grep, s"
            yield label, f"{baseline:.2f}", f"{seconds:.2f}", f"{seconds / baseline:.1f}×"
    yield "peak memory of the searching node, MiB", f"{before:.1f}", f"{peak:.1f}", f"{peak - before:+.1f}"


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


def _measure(cluster: OttlaProcesses, count_matches: Callable[[], int]) -> tuple[float, float]:
    """Returns the median time in seconds, and the peak memory of node 1 in MiB."""
    times, peak = [], 0
    with ThreadPoolExecutor(1) as pool:
        for _ in range(_ROUNDS):
            began, running = time.perf_counter(), pool.submit(count_matches)
            while wait([running], 0.02).not_done:
                peak = max(peak, cluster.rss_bytes(1))
            times.append(time.perf_counter() - began)
            assert running.result() == _MATCHES
    return median(times), peak / 2**20


def _kcat(cluster: OttlaProcesses) -> int:
    # With its defaults, librdkafka pauses for a second whenever its queue is full, and waits at the end of the log.
    tuning = "-X queued.min.messages=10000000 -X queued.max.messages.kbytes=2000000 -X fetch.wait.max.ms=10"
    command = f"kcat -C -q -e -b {cluster.bootstrap} -t haystack {tuning} | LC_ALL=C grep -cF needle"
    return int(subprocess.check_output(command, shell=True, timeout=300))


def _console(site: Site, query: str) -> int:
    url, matches = f"{site.url}topics/haystack/messages?{query}", 0
    page = site.session.get(url, timeout=60).text
    while True:
        matches += page.count("data-message=")
        if not (cursor := re.search('name="cursor" value="(.*?)"', page)[1]):
            return matches
        page = site.session.post(url, {"cursor": html.unescape(cursor)}, timeout=60).text
