"""Short runs of the chaos programs. `just chaos` runs every kind of fault."""

from collections.abc import Callable

import pytest

pytestmark = pytest.mark.isolated("net", "mount")


@pytest.mark.alone
@pytest.mark.parametrize(("minutes", "faults", "jobs"), [
    pytest.param(0.2, "kill,cut", ["librdkafka"], id="2-kinds"),
    pytest.param(
        0.8, "kill,pause,cut,partial,power,power-all,slow-disk,stop", ["librdkafka", "java"],
        id="8-kinds", marks=pytest.mark.full,
    ),
])
def test_random_faults(run_program: Callable[..., None], minutes: float, faults: str, jobs: list[str]) -> None:
    options = (f"--minutes={minutes}", "--seed=3", f"--faults={faults}", "--report=/dev/null")
    run_program("faults.chaos", *options, "--copy-jobs", *jobs)


@pytest.mark.alone
@pytest.mark.full
@pytest.mark.kafka_home
def test_consumer_and_share_groups(run_program: Callable[..., None]) -> None:
    options = ("--minutes=0.5", "--seed=3", "--faults=kill,pause,cut", "--report=/dev/null")
    members = ("--members", "consumer", "java", "--share-consumers", "librdkafka", "java")
    run_program("faults.chaos", *options, "--copy-jobs", *members)


@pytest.mark.parametrize(("flush", "rounds"), [("ack", 2), pytest.param("page", 1, marks=pytest.mark.full)])
def test_all_nodes_lose_power(run_program: Callable[..., None], flush: str, rounds: int) -> None:
    run_program("faults.chaos.power", f"--rounds={rounds}", f"--flush={flush}")
