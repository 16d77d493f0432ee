"""Stuck consumers get their cause and no other, and healthy ones get none, with unmodified clients.

All scenarios run at once on one cluster, and those of one library share its default client id.
"""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass

import pytest

from features.diagnosis.scenarios import SCENARIOS, Scenario
from features.diagnosis.stage import POISON_OFFSET, Stage
from harness.metrics import values
from harness.ottla import OttlaProcesses

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.alone, pytest.mark.timeout(600)]
SETTINGS = {"auto.create.topics.enable": "false"}
#: How long each scenario is watched. A cause takes up to a minute once the consumer has started and shows it.
_WATCH_S = 100


@dataclass(frozen=True)
class Seen:
    after_s: float
    diagnosis: dict


@pytest.fixture(scope="module")
def seen(shared_cluster: OttlaProcesses) -> Iterator[dict[str, list[Seen]]]:
    """Each scenario's diagnoses, in order. The scenarios are still running."""
    cluster = shared_cluster
    began: dict[str, float] = {}
    found: dict[str, list[Seen]] = {scenario.name: [] for scenario in SCENARIOS}

    def look(name: str) -> None:
        result = cluster.cli.attempt(f"group describe {name} -o json")
        if result.code == 0 and (diagnosis := result.json[0]["diagnosis"]):
            found[name].append(Seen(time.monotonic() - began[name], diagnosis))

    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        for scenario in SCENARIOS:
            scenario.begin(stack.enter_context(closing(Stage(cluster, scenario.name, cluster.directory))))
            began[scenario.name] = time.monotonic()
            list(pool.map(look, list(began)[-4::3]))
        end = time.monotonic() + _WATCH_S
        while time.monotonic() < end:
            list(pool.map(look, began))
        yield found


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.name)
def test_a_group_gets_its_cause_and_no_other(seen: dict[str, list[Seen]], scenario: Scenario) -> None:
    history = seen[scenario.name]
    first = {(it.diagnosis["status"], it.diagnosis["cause"]): it for it in reversed(history)}
    for it in sorted(first.values(), key=lambda it: it.after_s):
        print(f"{scenario.name} {it.after_s:.0f} s: {it.diagnosis['status']} {it.diagnosis['summary']}")
    assert {cause for _, cause in first} - {None} == {scenario.cause} - {None}
    assert history[-1].diagnosis["cause"] == scenario.cause, history[-1]


def test_a_crash_loop_names_its_record(seen: dict[str, list[Seen]]) -> None:
    for name in "crashes-in-librdkafka", "retries-for-ever-in-java":
        assert {"topic": name, "partition": 0, "offset": POISON_OFFSET} in seen[name][-1].diagnosis["records"]


def test_the_metric_has_the_diagnosis(seen: dict[str, list[Seen]], shared_cluster: OttlaProcesses) -> None:
    metric = "ottla_consumergroup_diagnosis"
    assert values(shared_cluster, metric, consumergroup="hangs-in-java", status="stuck", cause="slow-handler") == [1]
    assert values(shared_cluster, metric, consumergroup="idle", status="ok", cause="none") == [1]
