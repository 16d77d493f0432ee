"""After a crash before any checkpoint, a replica that has lost records must not cost the others theirs (R-29)."""

import json
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from faults.operations.scenario import LIMIT_S, NO_LEADER, TOPIC, Scenario
from harness import topics
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

NEWER = [b"newer-%d" % number for number in range(100)]


@pytest.fixture
def run(start_cluster: Callable[..., OttlaProcesses], binary: Path) -> Scenario:
    """Three crashed brokers, of which broker 1 was the last in sync. Its snapshot lacks `NEWER`."""
    cluster = start_cluster({"replica.high.watermark.checkpoint.interval.ms": "3600000"}, controllers=1)
    run = Scenario(cluster, binary, min_isr=1)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce([b"first"])
    run.snapshot(1)
    topics.wait_in_sync(cluster, TOPIC)
    run.produce(NEWER)
    run.acknowledged += [b"first", *NEWER]
    cluster.kill(2, 3)
    client = topics.admin(run.bootstrap)
    until("an ISR of one", LIMIT_S, lambda: (found := topics.describe(client, TOPIC)) and list(found[0].isr) == [1])
    cluster.kill(1)
    return run


def ottla(run: Scenario, *arguments: str) -> subprocess.CompletedProcess[str]:
    command = [str(run.cluster.binary), *arguments, "-b", run.bootstrap]
    return subprocess.run(command, capture_output=True, text=True, timeout=2 * LIMIT_S, check=False)


@pytest.mark.full
def test_the_last_in_sync_replica_does_not_lead_without_its_directory(run: Scenario) -> None:
    shutil.rmtree(run.cluster.data_dir(1) / f"{TOPIC}-0")
    run.start(1)
    run.await_leader(NO_LEADER)
    run.start(2, 3)
    run.assert_healed()


def test_a_longer_log_takes_over_from_a_restored_leader(run: Scenario) -> None:
    run.restore(1)
    run.start(1)
    run.await_leader(1)
    run.start(2, 3)
    run.assert_healed()
    assert json.loads(ottla(run, "stray", "list", "-o", "json").stdout) == []


@pytest.mark.full
def test_records_that_a_restored_leader_has_replaced_are_reported_and_can_be_imported(run: Scenario) -> None:
    run.restore(1)
    run.start(1)
    run.produce([b"diverged"])
    run.start(2, 3)
    run.acknowledged[1:] = [b"diverged"]
    run.assert_healed()

    health = ottla(run, "cluster", "health")
    assert health.returncode == 1 and "may have been acknowledged" in health.stdout, health
    assert "truncated offsets 1 to 100 of orders-0" in ottla(run, "cluster", "events").stdout
    assert any(run.metric(node, "ottla_broker_possible_loss_strays") for node in (2, 3))

    ottla(run, "stray", "import", TOPIC, "--as", "recovered", "--execute").check_returncode()
    topics.wait_in_sync(run.cluster, "recovered")
    assert [(record.offset, record.value) for record in LogReader(run.bootstrap, "recovered")] == [*enumerate(NEWER, 1)]
    ottla(run, "stray", "purge", TOPIC, "--execute").check_returncode()
    ottla(run, "cluster", "health", "--wait").check_returncode()
