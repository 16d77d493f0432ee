"""Runs the benchmark without writing its page."""

from collections.abc import Callable

import pytest


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(7200)
@pytest.mark.kafka_home
def test_the_benchmark_completes(run_program: Callable[..., None]) -> None:
    run_program("bench")
