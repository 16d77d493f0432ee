"""Checks failover and recovery times against the hard limits in docs/reference/guarantees.md."""

from collections.abc import Callable

import pytest


@pytest.mark.alone
@pytest.mark.timeout(480)
def test_produces_resume_after_a_broker_is_killed(run_program: Callable[..., None]) -> None:
    run_program("bench", "figures/broker-killed", "--rounds=4")


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.timeout(480)
def test_killing_a_dedicated_controller_stalls_no_produce(run_program: Callable[..., None]) -> None:
    run_program("bench", "figures/dedicated-controller-killed", "--rounds=2", "--limit-ms=1000")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(7200)
@pytest.mark.root
def test_every_failover_and_recovery_time_is_within_its_hard_limit(run_program: Callable[..., None]) -> None:
    run_program("bench", "figures", "--rounds=1")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(480)
def test_a_slow_node_at_most_doubles_the_p99_produce_latency(run_program: Callable[..., None]) -> None:
    run_program("bench", "half-alive", "--rounds=2")


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.timeout(480)
def test_saturated_cpus_and_slow_syncs_cause_no_failover(run_program: Callable[..., None]) -> None:
    run_program("bench", "soak", "--seconds=30")
