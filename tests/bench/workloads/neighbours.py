"""The latency of a live client beside another's ordinary load: a backfill, topic churn or a wave of logins.

See the guarantee `tenant-fairness`.
"""

import itertools
import re
import resource
import selectors
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from confluent_kafka.admin import NewTopic

from bench.measurement import Measurement
from bench.run import Run
from harness import cgroups, requests, topics
from harness.batches import batch_of
from harness.codec import Client
from harness.kafka import KafkaNodes, kafka_home
from harness.security import Pki

_OLD_TOPICS = [f"old{number}" for number in range(8)]
_OLD_PARTITIONS = 25
_OLD_BATCHES = 50
_OLD_BATCH_BYTES = 100_000
_UNREPLICATED = {"min.insync.replicas": "1"}
_topic_numbers = itertools.count()


def setup_backfill(run: Run) -> None:
    """Starts one node, and fills eight topics with 1 GB in all."""
    _start_one(run, {})
    batches = dict.fromkeys(range(_OLD_PARTITIONS), batch_of([bytes(_OLD_BATCH_BYTES)]).encode())
    topics.create(run.cluster.bootstrap, "live", 1, _UNREPLICATED, replicas=1)
    with Client(run.cluster.address(1)) as client:
        for topic in _OLD_TOPICS:
            topics.create(run.cluster.bootstrap, topic, _OLD_PARTITIONS, _UNREPLICATED, replicas=1)
            run.cli(f"bench produce --topic {topic} --warm-up 0s --duration 1s --rate 100")  # Waits for the logs.
            for _ in range(_OLD_BATCHES):
                client.succeed("Produce", 7, **requests.produce_batches(topic, batches, TimeoutMs=30_000))


def backfill(run: Run, *, disk_mib: int = 50, memory_mib: int = 2048) -> Iterator[Measurement]:
    """Eight librdkafka consumers read old topics from a limited disk, beside a consumer of 20 kB records."""
    cluster = run.cluster
    cgroups.evict(cluster, 1, "old*")
    total = len(_OLD_TOPICS) * _OLD_PARTITIONS * _OLD_BATCHES * _OLD_BATCH_BYTES

    def consume(topic: str) -> float:
        command = ["kcat", "-C", "-b", cluster.bootstrap, "-t", topic, "-o", "beginning", "-e", "-q", "-f", "%S\\n"]
        sizes = subprocess.check_output(command, text=True, timeout=600).split()
        assert sizes.count(str(_OLD_BATCH_BYTES)) == _OLD_PARTITIONS * _OLD_BATCHES
        return time.monotonic()

    with (
        cgroups.disk_limit(cluster, 1, disk_mib), cgroups.memory_limit(cluster, 1, memory_mib),
        ThreadPoolExecutor(1 + len(_OLD_TOPICS)) as pool,
    ):
        live = pool.submit(_live, run, "e2e --record-bytes 20000", total // (disk_mib << 20))
        time.sleep(1)
        began = time.monotonic()
        read_before = _read_bytes(run)
        ended = max(pool.map(consume, _OLD_TOPICS))
        yield from live.result()
    yield Measurement("backfills, MiB/s", total / 2**20 / (ended - began), more_is_better=True)
    yield Measurement("bytes from the disk per byte consumed", (_read_bytes(run) - read_before) / total, limit=1.2)


def setup_churn(run: Run) -> None:
    """Starts three nodes that remove the files of a deleted topic after a second."""
    run.start({"log.segment.delete.delay.ms": "1000"})
    topics.create(run.cluster.bootstrap, "live", 3)


def churn(run: Run, *, seconds: int = 20, partitions: int = 100) -> Iterator[Measurement]:
    """A producer beside a client that creates a topic in one second, and deletes it in the next."""
    admin = topics.admin(run.cluster.bootstrap)

    def create_and_delete() -> None:
        name = f"churn-{next(_topic_numbers)}"
        admin.create_topics([NewTopic(name, partitions, 3)])[name].result(60)
        time.sleep(1)
        admin.delete_topics([name])[name].result(60)

    yield from _beside(run, "produce", seconds, create_and_delete)


def setup_logins(run: Run) -> Pki:
    """Starts one node whose listener has TLS with an RSA key."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    pki = Pki(run.directory / f"pki-{run.system.name}")
    _start_one(run, {
        **pki.settings(pki.issue("node", rsa=True)), "socket.listen.backlog.size": "1024",
        "listener.security.protocol.map": "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT",
        "inter.broker.listener.name": "PLAINTEXT",
    })
    run.cli(f"topic create live {_tls_options(pki)}")
    return pki


def logins(run: Run, *, seconds: int = 20, connections: int = 1000) -> Iterator[Measurement]:
    """A connected producer beside waves of TLS handshakes, which all begin together."""
    context = run.fixture.context()

    def log_in() -> None:
        with ExitStack() as stack, selectors.DefaultSelector() as selector:
            for _ in range(connections):
                plain = socket.create_connection(run.cluster.address(1))
                plain.setblocking(False)
                tls = context.wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=False)
                selector.register(stack.enter_context(tls), selectors.EVENT_WRITE)
            while selector.get_map():
                ready = selector.select(60)
                assert ready, "the handshakes are stuck"
                for key, _ in ready:
                    try:
                        key.fileobj.do_handshake()
                        selector.unregister(key.fileobj)
                    except ssl.SSLWantReadError:
                        selector.modify(key.fileobj, selectors.EVENT_READ)

    yield from _beside(run, f"produce {_tls_options(run.fixture)}", seconds, log_in)


def _beside(run: Run, workload: str, seconds: int, burst: Callable[[], None]) -> Iterator[Measurement]:
    """Repeats `burst` with pauses of a second, for as long as the live client runs."""
    durations = []
    with ThreadPoolExecutor(1) as pool:
        live = pool.submit(_live, run, workload, seconds)
        while not live.done():
            time.sleep(1)
            began = time.monotonic()
            burst()
            durations.append(time.monotonic() - began)
    yield from live.result()
    yield Measurement("one burst of the other client, s", durations)


def _live(run: Run, workload: str, seconds: int) -> list[Measurement]:
    report = run.json(f"bench {workload} --topic live --rate 100 --linger 0ms --warm-up 1s --duration {seconds}s")
    return [Measurement(f"live client's {name}, ms", report[f"{name}_ms"]) for name in ("p50", "p99")]


def _start_one(run: Run, settings: dict[str, str]) -> None:
    if run.system.is_kafka:
        run.launch(KafkaNodes(kafka_home(), {**run.system.settings, **settings}, heap="1g", brokers=1))
    else:
        run.start(settings, brokers=1)


def _tls_options(pki: Pki) -> str:
    return f"-X security.protocol=SSL -X ssl.ca.location={pki.ca}"


def _read_bytes(run: Run) -> int:
    return int(re.findall(r"read_bytes: (\d+)", Path(f"/proc/{run.cluster.process(1).pid}/io").read_text())[0])
