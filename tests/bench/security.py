"""Secured Ottla beside secured Apache Kafka in one run, the cost of 10,000 ACLs, and the accuracy of a quota.

Clients and replication use SASL_SSL with PLAIN, and controllers use mutual TLS. The producer is not a super user.
"""

import argparse
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path
from statistics import median

from confluent_kafka import Producer
from confluent_kafka.admin import AclBindingFilter

from bench import librdkafka, page
from bench.measured import ClientResult, Measured, measure
from bench.turns import turns
from bench.workloads import MODES, Bench
from harness import target, topics
from harness.console import Console
from harness.credentials import LISTENER, Credentials, plain_users
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses

_HEADER = ("what", "Kafka, or baseline", "Ottla", "ratio")
_RECORD_BYTES = 1024
_PRODUCER = {"sasl.username": "app", "sasl.password": "app-secret"}
_QUOTA_MIB = 2
#: The default quota window. The first window allows a burst, so the two after it are measured.
_WINDOW_S = 11
_MANY_ACLS = "10,000 ACLs"


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.security", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--mib", type=int, default=256, help="MiB per run (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--without-kafka", action="store_true", help="measure only Ottla")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    home = None if arguments.without_kafka else kafka_home()
    if home is None and not arguments.without_kafka:
        print("!! SKIPPED: bench.security compares with the Apache Kafka of KAFKA_HOME, which is not set")
        return 0
    console = Console()
    runs: dict[tuple[str, str], list[Measured]] = defaultdict(list)
    with ExitStack() as stack:
        run = _Run(arguments.binary, Path(stack.enter_context(tempfile.TemporaryDirectory())), arguments.mib)
        clusters = {"Kafka": stack.enter_context(KafkaNodes(home, run.server, heap="1g"))} if home else {}
        ours = clusters["Ottla"] = stack.enter_context(OttlaProcesses(arguments.binary, extra=run.server))
        take_turn = stack.enter_context(turns(clusters))
        for number in range(arguments.rounds):
            for system in sorted(clusters, reverse=number % 2 == 1):
                take_turn(system)
                cluster = clusters[system]
                if number == 0:
                    run.ottla(cluster, "acl", "add", "app", "write", "--topic=bench-", "--prefixed")
                    for mode in MODES:  # Warm up the JIT compiler.
                        run.produce(cluster, mode)
                cases = ["flush", "page", _MANY_ACLS] if cluster is ours else ["flush", "page"]
                for case in reversed(cases) if number % 2 else cases:
                    found = run.with_acls(cluster) if case == _MANY_ACLS else run.produce(cluster, case)
                    runs[system, case].append(found)
                    figures = f"{found.records_per_s:,.0f} records/s, {found.cpu_s_per_gib:.1f} CPU s/GiB"
                    console.step(f"round {number + 1}, {system}, {case}: {figures}")
        take_turn("Ottla")
        rows = [*_rows(runs), _row("Ottla, throttled producer, MiB/s", _QUOTA_MIB, run.throttled(ours))]
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"median of {arguments.rounds} rounds"
        page.replace(arguments.page, "security", how, "bench.security", _HEADER, rows)
    return 0


class _Run:
    """The settings and workloads that both systems share."""

    def __init__(self, binary: Path, directory: Path, mib: int) -> None:
        self._binary, self._mib, self._rdkafka = binary, mib, librdkafka.compiled(directory)
        credentials = Credentials(binary, directory).generate()
        self.server = {
            **{key: value for key, value in credentials.server().items() if "scram" not in key and "http" not in key},
            **plain_users(LISTENER, "node", "admin", "app"),
            "sasl.enabled.mechanisms": "PLAIN", "sasl.mechanism.inter.broker.protocol": "PLAIN",
        }
        admin = credentials.librdkafka() | {"sasl.mechanism": "PLAIN", "sasl.password": "admin-secret"}
        topics.CLIENT.update(admin)
        self._producer, self._config = admin | _PRODUCER, directory / "plain.properties"
        self._config.write_text("".join(f"{key}={value}\n" for key, value in admin.items()))

    def ottla(self, cluster: LocalCluster, *words: str) -> None:
        command = [self._binary, *words, "-b", cluster.bootstrap, "--command-config", self._config]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=120)

    def produce(self, cluster: LocalCluster, mode: str) -> Measured:
        bench = Bench(cluster, mode, self._mib, self._binary, self._rdkafka)
        with bench.topic() as topic:
            def client() -> ClientResult:
                words = ("produce", cluster.bootstrap, topic, bench.records(_RECORD_BYTES), _RECORD_BYTES)
                return librdkafka.run(self._rdkafka, *words, **self._producer)

            return measure(cluster, _RECORD_BYTES, client)

    def with_acls(self, cluster: LocalCluster) -> Measured:
        """Produces beside literal and prefixed ACLs whose names resemble the topic's."""
        for number in range(10):
            names = (f"--topic=bench-{topic}-{number}" for topic in range(1000))
            self.ottla(cluster, "acl", "add", "other", "write", *names, *["--prefixed"] * (number % 2))
        found = self.produce(cluster, "page")
        client = topics.admin(cluster.bootstrap)
        added = AclBindingFilter("any", None, "any", "User:other", None, "any", "any")
        assert len(client.delete_acls([added])[added].result(120)) == 10_000
        return found

    def throttled(self, cluster: LocalCluster) -> float:
        """Returns the MiB/s that one broker acknowledges to a producer that offers twice its quota."""
        self.ottla(cluster, "quota", "set", "--user=app", f"producer_byte_rate={_QUOTA_MIB << 20}")
        topics.create(cluster.bootstrap, "bench-quota", 1)
        producer = Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 2, **self._producer})
        began, sent, acked = time.monotonic(), 0, []
        while (elapsed := time.monotonic() - began) < 3 * _WINDOW_S:
            if sent < elapsed * 2 * _QUOTA_MIB * 64:
                sent += 1
                producer.produce(
                    "bench-quota", bytes(2**20 // 64),
                    on_delivery=lambda error, _: error or acked.append(time.monotonic() - began),
                )
            producer.poll(0.002)
        producer.purge()
        return sum(moment >= _WINDOW_S for moment in acked) / 64 / (2 * _WINDOW_S)


def _rows(runs: dict[tuple[str, str], list[Measured]]) -> list[tuple[str, ...]]:
    pairs = [(f"produce, mode {mode}", runs["Kafka", mode], runs["Ottla", mode]) for mode in MODES]
    pairs.append((f"Ottla, {_MANY_ACLS}", runs["Ottla", "page"], runs["Ottla", _MANY_ACLS]))
    return [
        _row(f"{name}, {unit}", *(median(getattr(found, field) for found in side) for side in sides))
        for name, *sides in pairs if all(sides)
        for field, unit in (("records_per_s", "records/s"), ("cpu_s_per_gib", "CPU s/GiB"))
    ]


def _row(name: str, baseline: float, ours: float) -> tuple[str, ...]:
    return name, f"{baseline:,.1f}", f"{ours:,.1f}", f"{ours / baseline:.2f}"


if __name__ == "__main__":
    sys.exit(main())
