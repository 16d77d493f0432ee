"""Runs attacker processes, together or one by one, while measuring a well-behaved client."""

import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness import http, raw, topics
from harness.hostile import attacker
from harness.ottla import OttlaProcesses

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.timeout(900)]

TOPIC, PARTITIONS, RATE = "good", 6, 100.0
_MIB = 1 << 20
#: Length of the baseline phases before and after an attack, and of the settling time around them.
REST_S, SETTLE_S = 10.0, 5.0
#: Allowed memory growth per node: the request memory budget, plus two concurrent decompressions with buffer growth.
GROWTH_LIMIT_MIB = 256 + 2 * 3 * 256


@dataclass(frozen=True)
class Phase:
    """A named time interval of the test, such as before, during or after an attack."""

    name: str
    began: float
    ended: float


@pytest.fixture
def cluster(start_cluster: Callable[..., OttlaProcesses], limits: dict[str, str]) -> OttlaProcesses:
    return start_cluster(limits)


@pytest.mark.parametrize("attack_s", [30, pytest.param(600, marks=pytest.mark.long)])
def test_concurrent_attacks_fail_no_request_of_a_well_behaved_client(cluster: OttlaProcesses, attack_s: float) -> None:
    """No request of the good client fails, and no node exits, panics or exceeds its memory bound."""
    attackers: list[tuple[str, subprocess.Popen[str]]] = []
    violations: list[str] = []
    memory = _Memory(cluster)
    with _good_client(cluster, violations) as results:
        try:
            memory.watch(SETTLE_S, "warm-up")
            before = memory.watch(REST_S, "before")
            attackers = [(name, _attack(cluster, name, attack_s)) for name in attacker.ATTACKS]
            during = memory.watch(attack_s, "during")
            done = [(name, *_result(process)) for name, process in attackers]
            memory.watch(SETTLE_S, "settling")
            after = memory.watch(REST_S, "after")
        finally:
            for _, process in attackers:
                process.kill()
    for name, code, text in done:
        print(f"  attack {name:<10} {text}", flush=True)
        if code != 0:
            violations.append(f"attacker {name} exited with code {code}")
    memory.print()
    violations += _latencies(results, (before, during, after))
    violations += memory.violations(before, during)
    violations += _alive(cluster)
    assert violations == []


@pytest.mark.long
def test_attacks_run_one_by_one_are_measured_for_their_effect_on_latency(
    cluster: OttlaProcesses, attack_s: float = 30
) -> None:
    """Measures the latency impact of each attack separately, and of the baseline loads for comparison."""
    violations: list[str] = []
    phases = []
    with _good_client(cluster, violations) as results:
        time.sleep(REST_S)
        for name in ("nobody", *attacker.CONTROLS, *attacker.ATTACKS):
            began = time.monotonic()
            if name == "nobody":
                time.sleep(attack_s)
            else:
                _result(_attack(cluster, name, attack_s))
            phases.append(Phase(name, began, began + attack_s))
            time.sleep(SETTLE_S)
    violations += _latencies(results, phases)
    violations += _alive(cluster)
    assert violations == []


@contextmanager
def _good_client(cluster: OttlaProcesses, violations: list[str]) -> Iterator[Path]:
    """Runs the well-behaved client during the `with` block, and yields the path of its output."""
    topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
    topics.create(cluster.bootstrap, attacker.TOPIC, 1)
    topics.create(cluster.bootstrap, f"{attacker.TOPIC}-opened", 1)
    results = cluster.directory / "good-client.jsonl"
    with results.open("wb") as output:
        good = subprocess.Popen(
            [sys.executable, "-m", "protocol.hostile.good_client", cluster.bootstrap, TOPIC]
            + [str(PARTITIONS), str(RATE)],
            stdin=subprocess.PIPE, stdout=output,
        )
    try:
        yield results
    finally:
        if good.stdin:
            good.stdin.close()
        try:
            good.wait(120)
        except subprocess.TimeoutExpired:
            violations.append("the good client did not exit")
            good.kill()


def _attack(cluster: OttlaProcesses, name: str, seconds: float) -> subprocess.Popen[str]:
    ports = []
    for node in cluster.nodes.values():
        ports.append(f"{node.host}:{node.kafka_port}")
        if name in attacker.EVERY_PORT:
            ports += [f"{node.host}:{port}" for port in (node.controller_port, node.http[1])]
    command = [sys.executable, "-m", "harness.hostile.attacker", name, str(seconds), *ports]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def _result(process: subprocess.Popen[str]) -> tuple[int, str]:
    try:
        text = process.communicate(timeout=60)[0].strip()
    except subprocess.TimeoutExpired:
        process.kill()
        text = f"{process.communicate()[0].strip()} (killed)"
        return 0, text
    return process.returncode, text


class _Memory:
    """Samples each node's resident memory once per second."""

    def __init__(self, cluster: OttlaProcesses) -> None:
        self._cluster = cluster
        self._samples: list[tuple[float, str, dict[int, int]]] = []

    def watch(self, seconds: float, name: str) -> Phase:
        """Takes samples for `seconds` and returns the interval as a phase."""
        began = time.monotonic()
        while time.monotonic() < began + seconds:
            alive = [node for node in self._cluster.node_ids if self._cluster.is_running(node)]
            sample = {node: self._cluster.rss_bytes(node) for node in alive}
            self._samples.append((time.monotonic(), name, sample))
            time.sleep(1)
        return Phase(name, began, time.monotonic())

    def print(self) -> None:
        """Prints about twenty evenly spaced samples."""
        print("  seconds  phase     " + "".join(f"node {node:>3} MiB  " for node in self._cluster.node_ids))
        start = self._samples[0][0]
        for at, name, sample in self._samples[:: max(1, len(self._samples) // 20)]:
            row = "".join(f"{sample.get(node, 0) / _MIB:>12.0f}  " for node in self._cluster.node_ids)
            print(f"  {at - start:>7.0f}  {name:<9} {row}", flush=True)

    def violations(self, before: Phase, during: Phase) -> Iterable[str]:
        """Prints each node's memory growth and yields a violation for each node over the limit."""
        for node in self._cluster.node_ids:
            rest = [s.get(node, 0) for _, name, s in self._samples if name == before.name]
            peak = max(s.get(node, 0) for _, name, s in self._samples if name != "warm-up")
            late = [s.get(node, 0) for _, name, s in self._samples if name == "after"]
            half = [s.get(node, 0) for at, name, s in self._samples if name == during.name]
            grown, kept = (peak - max(rest)) / _MIB, (max(late) - max(rest)) / _MIB
            drift = (max(half[len(half) // 2 :]) - max(half[: len(half) // 2])) / _MIB if len(half) > 1 else 0
            print(f"  node {node}: +{grown:.0f} MiB at most, +{kept:.0f} after, second half {drift:+.0f}", flush=True)
            if grown > GROWTH_LIMIT_MIB:
                yield f"node {node} grew by {grown:.0f} MiB, {GROWTH_LIMIT_MIB} are allowed"


def _latencies(results: Path, phases: Iterable[Phase]) -> Iterable[str]:
    rows = [json.loads(line) for line in results.read_text().splitlines()]
    print("  phase      records   ack p50   ack p99   ack max  read p50  read p99  ms")
    for phase in phases:
        within = [row for row in rows if "number" in row and phase.began <= row["sent"] < phase.ended]
        if not within:
            yield f"{phase.name}: the good client consumed no records"
            continue
        acked = sorted(row["acked_s"] * 1000 for row in within)
        read = sorted(row["read_s"] * 1000 for row in within)
        figures = (_at(acked, 0.5), _at(acked, 0.99), acked[-1], _at(read, 0.5), _at(read, 0.99))
        print(f"  {phase.name:<9} {len(within):>8,} " + " ".join(f"{figure:>9.1f}" for figure in figures), flush=True)
    for row in rows:
        if "failed" in row:
            yield f"the good client: {row['failed']}"


def _at(numbers: list[float], share: float) -> float:
    return numbers[min(len(numbers) - 1, int(len(numbers) * share))]


def _alive(cluster: OttlaProcesses) -> Iterable[str]:
    for number in cluster.node_ids:
        node = cluster.nodes[number]
        if not cluster.is_running(number):
            yield f"node {number} exited"
            continue
        if not http.is_ready(node.http):
            yield f"node {number} is not ready"
        if raw.try_call(node.address, "Metadata", 4, 10, Topics=None) is None:
            yield f"node {number} does not respond"
        log = cluster.log(number)
        if "panic" in log:
            yield f"node {number} logged a panic"
        lines = log.count("\n")
        if lines > 20_000:
            yield f"node {number} wrote {lines:,} lines"
