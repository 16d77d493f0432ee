"""What scraping `/metrics` costs a cluster with many partitions and lagging groups.

A scrape every 15 s changes the produce rate by less than the noise between runs. So the nodes are scraped every
second, and the loss is scaled down. The CPU time per scrape is a second, steadier measure of the same cost.
"""

import argparse
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from bench import librdkafka, page
from bench.measured import measure
from bench.workloads import Bench
from features.monitoring.scraping import commit_with
from harness import http, target, topics
from harness.console import Console
from harness.ottla import OttlaProcesses
from harness.waiting import until

_HEADER = ("what", "measured")
_INTERVAL_S, _RECORD_BYTES, _SCRAPES, _LIMIT_S = 15, 1024, 10, 300
#: The default `ottla.metrics.sample.interval.ms`.
_SAMPLE_S = 10
_PARTITIONS_PER_TOPIC, _PARTITIONS_PER_GROUP = 100, 10


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.scrape", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--topics", type=int, default=100, help="with 100 partitions and 10 groups each (default: 100)")
    parser.add_argument("--mib", type=int, default=512, help="MiB per run (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    console = Console()
    with tempfile.TemporaryDirectory() as directory, OttlaProcesses(arguments.binary) as cluster:
        bench = Bench(cluster, "page", arguments.mib, arguments.binary, librdkafka.compiled(Path(directory)))
        partitions = _populate(cluster, arguments.topics)
        console.step("every group's lag is exported")
        rows = [("partitions, groups", f"{partitions:,}, {partitions // _PARTITIONS_PER_GROUP:,}"), *_idle(cluster)]
        rates: dict[bool, list[float]] = {False: [], True: []}
        for number in range(arguments.rounds):
            for scraped in sorted(rates, reverse=number % 2 == 1):
                rates[scraped].append(_produce(bench, scraped))
                console.step(f"round {number + 1}, scraped={scraped}: {rates[scraped][-1]:,.0f} records/s")
        cluster.kill(*cluster.node_ids)
    quiet, busy = median(rates[False]), median(rates[True])
    rows += [
        ("records/s without scrapes", f"{quiet:,.0f}"),
        ("records/s with a scrape of every node each second", f"{busy:,.0f}"),
        (f"loss, scaled to a scrape every {_INTERVAL_S} s", f"{(1 - busy / quiet) / _INTERVAL_S:.2%}"),
    ]
    console.table(_HEADER, rows)
    if arguments.page:
        page.replace(arguments.page, "scrape", f"median of {arguments.rounds} rounds", "bench.scrape", _HEADER, rows)
    return 0


def _populate(cluster: OttlaProcesses, count: int) -> int:
    """Creates topics and groups, each one record behind in one of its partitions. Returns the number of partitions."""
    client, producer = topics.admin(cluster.bootstrap), Producer({"bootstrap.servers": cluster.bootstrap})
    commits = {}
    for topic in (f"topic-{number}" for number in range(count)):
        client.create_topics([NewTopic(topic, _PARTITIONS_PER_TOPIC, 3)])[topic].result(_LIMIT_S)
    for topic in (f"topic-{number}" for number in range(count)):
        for first in range(0, _PARTITIONS_PER_TOPIC, _PARTITIONS_PER_GROUP):
            producer.produce(topic, b"value", partition=first)
            offsets = [TopicPartition(topic, first + index, 0) for index in range(_PARTITIONS_PER_GROUP)]
            commits[f"{topic}-group-{first}"] = offsets
    assert producer.flush(_LIMIT_S) == 0
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(lambda commit: commit_with(client, *commit), commits.items()))

    def lag() -> float:
        lines = "".join(_scrape(cluster)).splitlines()
        return sum(float(line.split()[1]) for line in lines if line.startswith("kafka_consumergroup_lag_sum"))

    until("the lag of every group", _LIMIT_S, lambda: lag() == len(commits), poll_s=2)
    return count * _PARTITIONS_PER_TOPIC


def _scrape(cluster: OttlaProcesses) -> list[str]:
    responses = [http.get(node.http, "/metrics", 30) for node in cluster.nodes.values()]
    assert all(response and response[0] == 200 for response in responses)
    return [body for _, body in responses]


def _idle(cluster: OttlaProcesses) -> list[tuple[str, str]]:
    nodes, before = len(cluster.nodes), cluster.cpu_seconds()
    time.sleep(_SAMPLE_S)
    rested = cluster.cpu_seconds()
    for _ in range(_SCRAPES):
        largest = max(_scrape(cluster), key=len)
    cpu_s = (cluster.cpu_seconds() - rested) / _SCRAPES / nodes
    series = sum(not line.startswith("#") for line in largest.splitlines())
    return [
        ("largest page", f"{series:,} series, {len(largest) / 2**20:.1f} MiB"),
        ("idle node, lag sampling included", f"{(rested - before) / _SAMPLE_S / nodes:.2%} of a core"),
        ("CPU time per scrape", f"{cpu_s * 1000:.1f} ms, or {cpu_s / _INTERVAL_S:.2%} of a core every {_INTERVAL_S} s"),
    ]


def _produce(bench: Bench, scraped: bool) -> float:
    """Returns the records per second of one run."""
    done = threading.Event()

    def scrape() -> None:
        due = time.monotonic()
        while scraped and not done.wait(due - time.monotonic()):
            _scrape(bench.cluster)
            due += 1

    with bench.topic() as topic, ThreadPoolExecutor() as pool:
        scraper = pool.submit(scrape)
        words = ("produce", bench.cluster.bootstrap, topic, bench.records(_RECORD_BYTES), _RECORD_BYTES)
        try:
            return measure(bench.cluster, _RECORD_BYTES, lambda: librdkafka.run(bench.rdkafka, *words)).records_per_s
        finally:
            done.set()
            scraper.result()


if __name__ == "__main__":
    sys.exit(main())
