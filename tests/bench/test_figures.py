"""Measures F-1 to F-11 of docs/reference/reliability.md once each."""

from collections.abc import Callable

import pytest


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(7200)
@pytest.mark.root
def test_every_figure_is_within_its_hard_limit(run_program: Callable[..., None]) -> None:
    run_program("bench.figures", "--repeat=1")
