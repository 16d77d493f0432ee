"""The console's page times on a large and a small cluster, its search speed, and its memory on an idle node.

Both clusters have three nodes, topics of 10 partitions with three replicas, and one group for each topic. The small
one has 25 topics, which fill one page of each list.
"""

import argparse
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from confluent_kafka.admin import NewTopic

from bench import console_search, page
from features.console import data
from features.console.site import Site
from harness import http, target, topics
from harness.console import Console
from harness.ottla import OttlaProcesses

_HEADER = ("what", "baseline", "measured", "comparison")
_PAGES = (
    "/", "/topics", "/topics/topic-0", "/topics/topic-0/settings", "/topics/topic-0/messages", "/groups",
    "/groups/view?id=group-0", "/groups/reset?id=group-0&to=earliest", "/registry", "/transactions", "/security",
)
_SMALL_TOPICS, _PARTITIONS, _TOPICS_PER_REQUEST = 25, 10, 50
_LIMIT_S = 120


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.console", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--rounds", type=int, default=101, help="loads of each page (default: %(default)s)")
    parser.add_argument("--topics", type=int, default=1000, help="in the large cluster (default: %(default)s)")
    parser.add_argument("--search-mib", type=int, default=1024, help="0 skips the search (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    rows = list(_memory(arguments.binary))
    small, large = (_page_ms(arguments.binary, count, arguments.rounds) for count in (_SMALL_TOPICS, arguments.topics))
    for path in _PAGES:
        rows.append((f"`{path}`, ms", f"{small[path]:.2f}", f"{large[path]:.2f}", f"{large[path] / small[path]:.1f}×"))
    if arguments.search_mib:
        rows += console_search.rows(arguments.binary, arguments.search_mib)
    Console().table(_HEADER, rows)
    if arguments.page:
        page.replace(arguments.page, "console", f"median of {arguments.rounds} loads", "bench.console", _HEADER, rows)
    return 0


def _memory(binary: Path) -> Iterator[tuple[str, ...]]:
    """Compares a node's resident memory before the first request and after every page was loaded."""
    with OttlaProcesses(binary) as cluster:
        _populate(cluster, 1)
        before = cluster.rss_bytes(1) / 2**20
        for path in _PAGES * 10:
            _load_ms(cluster, path)
        after = cluster.rss_bytes(1) / 2**20
    yield "memory of an idle node, MiB", f"{before:.1f}", f"{after:.1f}", f"{after - before:+.1f}"


def _page_ms(binary: Path, count: int, rounds: int) -> dict[str, float]:
    with OttlaProcesses(binary) as cluster:
        _populate(cluster, count)
        site = Site(cluster.nodes[1].http)
        site.wait("", "The cluster is healthy.")
        site.wait("groups", f"of {count:,}" if count > _SMALL_TOPICS else f"group-{count - 1}")
        loads = [{path: _load_ms(cluster, path) for path in _PAGES} for _ in range(rounds)]
    return {path: median(load[path] for load in loads) for path in _PAGES}


def _populate(cluster: OttlaProcesses, count: int) -> None:
    admin = topics.admin(cluster.bootstrap)
    wanted = [NewTopic(f"topic-{number}", _PARTITIONS, 3) for number in range(count)]
    for start in range(0, count, _TOPICS_PER_REQUEST):
        batch = wanted[start : start + _TOPICS_PER_REQUEST]
        for created in admin.create_topics(batch, request_timeout=_LIMIT_S).values():
            created.result()
        # An acknowledgement shows that the brokers have caught up with creating logs.
        data.produce(cluster, batch[-1].topic, 1)
    data.produce(cluster, "topic-0", 100)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: data.commit(admin, f"group-{n}", f"topic-{n}", *[0] * _PARTITIONS), range(count)))


def _load_ms(cluster: OttlaProcesses, path: str) -> float:
    began = time.perf_counter()
    response = http.get(cluster.nodes[1].http, path, _LIMIT_S)
    assert response and response[0] == 200, f"{path}: {response}"
    return (time.perf_counter() - began) * 1000


if __name__ == "__main__":
    sys.exit(main())
