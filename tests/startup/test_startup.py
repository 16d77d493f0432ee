"""One run of the startup benchmark."""

from collections.abc import Callable


def test_a_new_cluster_acknowledges_a_produce(run_program: Callable[..., None]) -> None:
    run_program("startup.measure", "--runs=1", "--idle=3")
