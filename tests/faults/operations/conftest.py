"""Fixtures of the operator tests."""

from collections.abc import Callable

import pytest

from faults.operations.scenario import Begin, Scenario
from harness.ottla import OttlaProcesses


@pytest.fixture
def begin(start_cluster: Callable[..., OttlaProcesses]) -> Begin:
    """Starts a scenario with ten records; without dedicated controllers the nodes are combined."""

    def start(controllers: int = 1, min_isr: int = 2) -> Scenario:
        settings = {"replica.high.watermark.checkpoint.interval.ms": "100"}
        run = Scenario(start_cluster(settings, controllers=controllers), min_isr)
        run.replicate(10)
        return run

    return start
