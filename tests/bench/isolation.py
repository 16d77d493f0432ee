"""One principal's produce latency beside a busy core and beside a hostile principal, and the node's memory (X-20)."""

import argparse
import multiprocessing
import re
import resource
import sys
import time
from collections import Counter, defaultdict
from concurrent.futures import Future, ProcessPoolExecutor
from pathlib import Path
from urllib.request import Request, urlopen

from bench import page
from features.registry.rest import Rest
from features.security.access.authorized import AuthorizedNode
from harness import requests, target
from harness.codec import Client
from harness.console import Console
from harness.ports import free_block
from harness.requests import Kind, Op, acl
from harness.waiting import until
from protocol.hostile import attacker, tenant

_HEADER = ("what", "baseline, or limit", "under attack", "ratio")
_TOPIC, _RECORD_BYTES, _RECORDS_PER_S = "alice", 1024, 50
_P99_RATIO_MAX = 3
_MIB = 1 << 20


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.isolation", description=__doc__)
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--seconds", type=float, default=20, help="per phase (default: %(default)s)")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    arguments = parser.parse_args()
    target.require_binary(arguments.binary)
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    console, registry, seconds = Console(), f"127.0.0.1:{free_block(1)}", arguments.seconds
    extra = {"ottla.schema.registry.listener": registry, "ottla.http.security.listener.name": "USERS"}
    busy: list[float] = []
    attacked: list[float] = []
    outcomes: dict[str, Counter[object]] = defaultdict(Counter)
    with (
        AuthorizedNode("processes", arguments.binary, extra) as node,
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as other,
    ):
        _prepare(node, registry)
        alice, idle_bytes = node.connect("alice"), node.rss_bytes(1)
        other.submit(time.monotonic).result()  # Starts the process.
        for number in range(1, arguments.rounds + 1):
            busy += _produce(alice, seconds, other.submit(attacker.CONTROLS["busy"], [], time.monotonic() + seconds))
            attack = other.submit(tenant.attack, tenant.Target(node.address, node.http, registry), seconds)
            attacked += _produce(alice, seconds, attack)
            for name, counts in attack.result().items():
                outcomes[name] += counts
            console.step(f"round {number}: p99 {_at(busy, 0.99):.1f} ms and {_at(attacked, 0.99):.1f} ms so far")
            until("the node has finished the hostile requests", 120, node.is_idle)
        status = Path(f"/proc/{node.process(1).pid}/status").read_text()
        peak_bytes = int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) << 10
        budgets = _budgets(node)
    console.table(("attack", "outcomes"), [(name, str(dict(counts))) for name, counts in outcomes.items()])
    console.table(("resource", "limit", "used at the end", "refusals"), [(name, *row) for name, row in budgets.items()])
    limit_bytes = idle_bytes + sum(row[0] for name, row in budgets.items() if name.endswith("_bytes"))
    shares = {"p50": 0.5, "p99": 0.99, "maximum": 1}
    figures = {f"produce {name}, ms": (_at(busy, share), _at(attacked, share)) for name, share in shares.items()}
    figures["peak memory (limit: idle plus budgets), MiB"] = limit_bytes / _MIB, peak_bytes / _MIB
    rows = [(name, f"{base:,.1f}", f"{found:,.1f}", f"{found / base:.2f}") for name, (base, found) in figures.items()]
    console.table(_HEADER, rows)
    if arguments.page:
        how = f"{arguments.rounds} rounds of {seconds:g} s"
        page.replace(arguments.page, "isolation", how, "bench.isolation", _HEADER, rows)
    checks = {
        f"the p99 is over {_P99_RATIO_MAX} times its baseline": _at(attacked, 0.99) > _P99_RATIO_MAX * _at(busy, 0.99),
        "the memory exceeds the budgets": peak_bytes > limit_bytes,
    }
    violations = [text for text, is_violated in checks.items() if is_violated]
    console.verdict(violations, "isolation")
    return int(bool(violations))


def _prepare(node: AuthorizedNode, registry: str) -> None:
    node.set_acls(acl("alice", Op.WRITE, Kind.TOPIC, _TOPIC), *tenant.ACLS)
    node.admin.succeed("CreateTopics", 7, **requests.create_topic(tenant.TOPIC, 100))
    for topic in _TOPIC, tenant.VALIDATED:
        node.ensure_topic(topic)
    validation = requests.set_config(Kind.TOPIC, tenant.VALIDATED, "ottla.value.payload.validation", "true")
    node.admin.succeed("IncrementalAlterConfigs", 1, **validation)
    for key_type in (0, 1):
        node.retry("FindCoordinator", 1, dict(Key="any", KeyType=key_type))
    until("the registry", 30, lambda: Rest(registry, tenant.basic_auth("admin")).error("GET /subjects") is None)


def _produce(client: Client, seconds: float, beside: Future) -> list[float]:
    """Returns each record's milliseconds since it was due, so that a stall counts for all that it delays."""
    request, began, latencies = requests.produce(_TOPIC, _RECORD_BYTES), time.monotonic(), []
    for number in range(int(seconds * _RECORDS_PER_S)):
        due = began + number / _RECORDS_PER_S
        time.sleep(max(0, due - time.monotonic()))
        client.succeed("Produce", 7, **request)
        latencies.append((time.monotonic() - due) * 1000)
    beside.result()
    return latencies


def _budgets(node: AuthorizedNode) -> dict[str, list[int | str]]:
    """Returns the capacity, use and refusals of each resource, or `-` where there is no series."""
    with urlopen(Request("http://{}:{}/metrics".format(*node.http), headers=tenant.basic_auth("admin"))) as response:
        text = response.read().decode()
    found = defaultdict(lambda: ["-"] * 3)
    for column, metric in enumerate(("capacity", "used", "refusals_total")):
        for name, value in re.findall(rf'(?m)^ottla_budget_{metric}{{.*?resource="(\w+)".*}} (\S+)', text):
            found[name][column] = int(float(value))
    return found


def _at(latencies: list[float], share: float) -> float:
    return sorted(latencies)[min(len(latencies) - 1, int(len(latencies) * share))]


if __name__ == "__main__":
    sys.exit(main())
