"""Runs a shortened flights demo as a test."""

from collections.abc import Callable

import pytest


@pytest.mark.targets("compose")
@pytest.mark.timeout(1200)
def test_every_flight_arrives_once_and_in_order(run_program: Callable[..., None], target: str) -> None:
    run_program("examples.flights", f"--target={target}", "--duration=25")


@pytest.mark.full
@pytest.mark.targets("compose")
@pytest.mark.timeout(1200)
def test_a_secured_cluster_rotates_certificates_under_load(run_program: Callable[..., None], target: str) -> None:
    run_program("examples.flights", f"--target={target}", "--duration=25", "--secure")
