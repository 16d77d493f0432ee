"""Short runs of the failover benchmark, with hard limits."""

from collections.abc import Callable

import pytest

pytestmark = [pytest.mark.alone, pytest.mark.timeout(480)]


def test_produces_resume_after_a_broker_is_killed(run_program: Callable[..., None]) -> None:
    run_program("failover.measure", "--kills=4", "--limit-ms=10000")


@pytest.mark.full
def test_killing_a_dedicated_controller_stalls_no_produce(run_program: Callable[..., None]) -> None:
    run_program("failover.measure", "--controllers=3", "--kills=2", "--stall-ms=1000")
