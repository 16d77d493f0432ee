"""Runs the benchmarks without updating the documentation."""

from collections.abc import Callable

import pytest


def test_a_new_cluster_acknowledges_a_produce(run_program: Callable[..., None]) -> None:
    run_program("bench", "startup", "--systems=ottla", "--rounds=1", "--seconds=2")


@pytest.mark.full
def test_transactional_ids_are_measured_across_restarts(run_program: Callable[..., None]) -> None:
    run_program("bench", "transactions/ids", "--ids=1000")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_partition_reassignments_at_most_double_a_producers_p99_latency(run_program: Callable[..., None]) -> None:
    run_program("bench", "balancer")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_the_tiered_storage_benchmark_stays_within_its_limits(run_program: Callable[..., None]) -> None:
    run_program("bench", "tiering")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
@pytest.mark.kafka_home
def test_a_mirror_copies_faster_than_mirror_maker(run_program: Callable[..., None]) -> None:
    run_program("bench", "mirror")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_a_hostile_principal_does_not_slow_down_other_clients(run_program: Callable[..., None]) -> None:
    run_program("bench", "isolation")


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(7200)
@pytest.mark.kafka_home
def test_the_benchmark_completes(run_program: Callable[..., None]) -> None:
    run_program("bench")
