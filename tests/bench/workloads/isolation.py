"""One principal's produce latency beside a hostile principal, and the node's memory (guarantee `tenant-fairness`)."""

import multiprocessing
import re
import resource
import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from urllib.request import Request, urlopen

from bench.measurement import Measurement, p50, p99
from bench.run import Run
from harness import requests
from harness.authorized import AuthorizedNode
from harness.clients.rest import Rest
from harness.codec import Client
from harness.hostile import attacker, tenant
from harness.ports import free_block
from harness.requests import Kind, Op, acl
from harness.waiting import until

_TOPIC = "alice"
_RECORD_BYTES = 1024
_RECORDS_PER_S = 50
_RATIOS_MAX = {"p99": 3}


@dataclass(frozen=True)
class _Victim:
    target: tenant.Target
    alice: Client
    idle_bytes: int


def setup(run: Run) -> _Victim:
    """Starts one node with an authorizer and a schema registry."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    registry = f"127.0.0.1:{free_block(1)}"
    settings = {"ottla.schema.registry.listener": registry, "ottla.http.security.listener.name": "USERS"}
    node = run.launch(AuthorizedNode("processes", run.server, {**run.system.settings, **settings}))
    _prepare(node, registry)
    return _Victim(tenant.Target(node.address(1), node.http, registry), node.connect("alice"), node.rss_bytes(1))


def measure(run: Run, *, seconds: int = 20) -> Iterator[Measurement]:
    """Compares a producer's latency while another principal runs all attacks with that beside a busy core."""
    node = run.cluster
    victim: _Victim = run.fixture
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as other:
        other.submit(attacker.CONTROLS["busy"], [], 0).result()  # Starts the process.
        busy = _produce(victim.alice, seconds, other.submit(attacker.CONTROLS["busy"], [], time.monotonic() + seconds))
        attack = other.submit(tenant.attack, victim.target, seconds)
        attacked = _produce(victim.alice, seconds, attack)
    until("the node has finished the hostile requests", 120, node.is_idle)
    budgets = _budgets(node)
    run.console.table(("attack", "outcomes"), [(name, dict(counts)) for name, counts in attack.result().items()])
    run.console.table(("resource", "limit", "used", "refusals"), [(name, *row) for name, row in budgets.items()])
    for name, statistic in (("p50", p50), ("p99", p99), ("maximum", max)):
        control = f"{name} beside a busy core, ms"
        yield Measurement(control, busy, statistic)
        yield Measurement(f"{name} under attack, ms", attacked, statistic, control=control, limit=_RATIOS_MAX.get(name))
    peak_kib = int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process(1).pid}/status").read_text())[0])
    allowed = victim.idle_bytes + sum(row[0] for name, row in budgets.items() if name.endswith("_bytes"))
    yield Measurement("peak memory (limit: idle plus budgets), MiB", peak_kib / 1024, max, limit=allowed / 2**20)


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
    request = requests.produce(_TOPIC, _RECORD_BYTES)
    began = time.monotonic()
    latencies = []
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
