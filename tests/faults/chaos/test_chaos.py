"""Short runs of the chaos programs. `just chaos` runs every kind of fault."""

from collections.abc import Callable
from pathlib import Path

import pytest

pytestmark = pytest.mark.isolated("net", "mount")


@pytest.mark.alone
def test_a_chaos_run_with_a_scripted_scenario_passes(run_program: Callable[..., None], tmp_path: Path) -> None:
    (tmp_path / "faults").write_text("cut leader for 3s and kill controller for 1s after 1s\npower all for 1s\n")
    options = ("--minutes=1", "--seed=3", f"--scenario={tmp_path}/faults", "--report=/dev/null")
    run_program("faults.chaos", *options, "--copy-jobs", "librdkafka")


@pytest.mark.alone
@pytest.mark.full
def test_a_chaos_run_with_random_faults_passes(run_program: Callable[..., None]) -> None:
    faults = "--faults=kill,freeze,cut,partial,power,power:all,slow-disk,stop"
    run_program("faults.chaos", "--minutes=0.8", "--seed=3", faults, "--report=/dev/null")


@pytest.mark.alone
@pytest.mark.full
@pytest.mark.timeout(600)
def test_writes_continue_while_one_node_is_slow_or_partly_unreachable(
    run_program: Callable[..., None], tmp_path: Path
) -> None:
    faults = ("block-in controller", "hung-disk controller", "block-out leader", "stutter leader")
    (tmp_path / "faults").write_text("".join(f"{fault} for 6s\n" for fault in faults))
    options = ("--minutes=1", "--seed=3", f"--scenario={tmp_path}/faults", "--report=/dev/null")
    run_program("faults.chaos", *options, "--copy-jobs", "librdkafka")


@pytest.mark.alone
@pytest.mark.full
@pytest.mark.kafka_home
def test_a_chaos_run_with_consumer_groups_and_share_groups_passes(run_program: Callable[..., None]) -> None:
    options = ("--minutes=0.5", "--seed=3", "--faults=kill,freeze,cut", "--report=/dev/null")
    members = ("--members", "consumer", "java", "--share-consumers", "librdkafka", "java")
    run_program("faults.chaos", *options, "--copy-jobs", *members)


@pytest.mark.full
def test_a_chaos_run_in_which_all_nodes_lose_power_without_fsync_passes(run_program: Callable[..., None]) -> None:
    run_program("faults.chaos.power", "--rounds=1")
