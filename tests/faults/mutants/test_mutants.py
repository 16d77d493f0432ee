"""Runs the mutation tests, which build their own binaries."""

from collections.abc import Callable

import pytest


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(7200)
def test_every_injected_bug_is_detected(run_program: Callable[..., None]) -> None:
    run_program("faults.mutants")
