"""Runs a shortened flights demo as a test."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest


@pytest.mark.timeout(1200)
def test_every_flight_arrives_once_and_in_order(binary: Path, workspace: Path) -> None:
    faults = ["--faults=kill:leader,kill:controller,stop:leader", "--seed=1", "--hold=3s", "--duration=18s"]
    flights = [sys.executable, "-m", "examples.flights", "--duration=25"]
    result = subprocess.run(
        [binary, "chaos", *faults, "--wait-for-exit", "-o", "json", f"--report={os.devnull}", "--", *flights],
        env=os.environ | {"TMPDIR": str(workspace)}, stdout=subprocess.PIPE, text=True, check=False,
    )
    assert result.returncode == 0, result.stdout
    assert sum(client["records_acknowledged"] for client in json.loads(result.stdout)["clients"]) == 336_776


@pytest.mark.full
@pytest.mark.targets("compose")
@pytest.mark.timeout(1200)
def test_a_secured_cluster_rotates_certificates_under_load(run_program: Callable[..., None], target: str) -> None:
    run_program("examples.flights.secure", f"--target={target}", "--duration=25")
