"""Runs Kafka's Java clients: the programs of this directory, and Kafka's performance tools."""

import re
from functools import cache
from pathlib import Path
from typing import Any

from bench.run import Run
from harness.clients.program import Program
from harness.kafka import FULL_JVM, kafka_home, tool
from harness.scenario import Skipped

_LIMIT_S = 600


def home() -> Path:
    """Returns KAFKA_HOME, or skips the workload."""
    if not (found := kafka_home()):
        raise Skipped("KAFKA_HOME is not set")
    return found


def call(run: Run, source: str, **request: object) -> dict[str, Any]:
    """Sends a request to a Java program. All systems share its JVM, so that their client is equally warm."""
    run.callback(_program(source).close)
    return _program(source).call({"bootstrap": run.cluster.bootstrap, **request}, _LIMIT_S)


def perf_test(run: Run, client: str, topic: str, records: int, *options: str) -> str:
    """Runs `kafka-CLIENT-perf-test.sh` and returns its output."""
    common = ["--bootstrap-server", run.cluster.bootstrap, "--topic", topic, "--num-records", str(records)]
    return tool(home(), f"kafka-{client}-perf-test.sh", *common, *options, limit_s=_LIMIT_S, jvm=FULL_JVM)


def produce(run: Run, topic: str, records: int, size: int) -> float:
    """Sends records of `size` bytes, unthrottled and with acks=all. Returns the records per second."""
    options = [f"--record-size={size}", "--throughput=-1", "--command-property", "acks=all"]
    output = perf_test(run, "producer", topic, records, *options)
    summary = re.search(rf"(?m)^{records} records sent, ([\d.]+) records/sec.*99\.9th", output)
    assert summary, f"no summary of {records} records in:\n{output[-2000:]}"
    return float(summary[1])


@cache
def _program(source: str) -> Program:
    return Program([home() / "bin/kafka-run-class.sh", Path(__file__).with_name(source)], FULL_JVM)
