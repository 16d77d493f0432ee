"""`ottla chaos` passes the correct sample applications, and explains the mistakes of the others."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from harness.clients import java

pytestmark = pytest.mark.full

_SAMPLES = Path(__file__).parents[2] / "examples/chaos"
_MISTAKES = [sys.executable, Path(__file__).with_name("mistakes.py")]
_LANGUAGES = pytest.mark.parametrize("language", ["python", pytest.param("java", marks=pytest.mark.kafka_home)])
# The old leader keeps appending records that its followers never get.
_ISOLATION = "isolate leader:orders:0 for 5s\n"
# The followers get records whose acknowledgements the leader does not live to see.
_LOST_ACKNOWLEDGEMENTS = "delay leader:orders:0 for 4s by 400ms and kill leader:orders:0 for 1s after 3s\n"


def _sample(language: str, mode: str) -> list[str | Path]:
    if language == "python":
        return [sys.executable, _SAMPLES / "orders.py", mode]
    return [*java.command(_SAMPLES / "Orders.java"), mode]


def _isolations(language: str) -> str:
    # A JVM that has only just started may send nothing during the first round.
    return "wait 1s\n" + _ISOLATION * (1 if language == "python" else 3)


def _run(
    binary: Path, directory: Path, scenario: str, command: list[str | Path], code: int, *options: str,
    possible: str | None = None,
) -> dict[str, Any]:
    """Returns the report's clients by name, each with its findings.

    `possible` is a kind of failure that depends on timing. It changes the exit code to 1 if it is the only failure.
    """
    (directory / "scenario.txt").write_text(scenario)
    result = subprocess.run(
        [binary, "chaos", "-o=json", "--topic=orders", "--scenario=scenario.txt", "--keep-going", *options, "--",
         *command],
        cwd=directory, env=os.environ | {"TMPDIR": str(directory)},
        stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
    )
    assert result.stdout, result.stderr
    outcome = json.loads(result.stdout)
    kinds = {finding["kind"] for finding in outcome["findings"] if finding["severity"] == "failure"}
    is_only_possible = kinds == {possible} and not outcome["failures"]
    assert result.returncode == (1 if is_only_possible else code), result.stdout + result.stderr
    for client in outcome["clients"]:
        client["findings"] = [finding for finding in outcome["findings"] if finding["client"] == client["name"]]
    return {client["name"]: client for client in outcome["clients"]}


def _failures(client: dict[str, Any]) -> dict[str, str]:
    """Returns the advice for each kind of failure."""
    return {finding["kind"]: finding["advice"] for finding in client["findings"] if finding["severity"] == "failure"}


@_LANGUAGES
def test_a_correct_sample_application_survives_the_faults_that_break_the_buggy_ones(
    binary: Path, workspace: Path, language: str
) -> None:
    scenario = _ISOLATION + _LOST_ACKNOWLEDGEMENTS + "kill coordinator for 1s\n"
    clients = _run(binary, workspace, scenario, _sample(language, "correct"), 0)
    assert clients["checkout"]["roles"] == ["producer, acks=all, idempotent"]
    assert clients["billing"]["roles"] == ["consumer in group billing"]
    assert clients["checkout"]["records_acknowledged"] and clients["billing"]["records_delivered"]
    assert None not in clients["checkout"]["stalls_ms"]


@pytest.mark.parametrize("language", [
    pytest.param("python", marks=pytest.mark.quick), pytest.param("java", marks=pytest.mark.kafka_home),
])
def test_acks_1_loses_nothing_and_gets_a_warning_about_kafka(binary: Path, workspace: Path, language: str) -> None:
    # Even with retries=0, librdkafka resends what a former leader has refused, and later records may overtake that.
    clients = _run(binary, workspace, _isolations(language), _sample(language, "acks-1"), 0, possible="reordered")
    warnings = [finding["description"] for finding in clients["checkout"]["findings"]]
    assert any("on Kafka" in warning and "acks=1" in warning for warning in warnings), warnings


@_LANGUAGES
def test_acks_1_loses_acknowledged_records_without_fsync(binary: Path, workspace: Path, language: str) -> None:
    no_fsync = "--override=log.flush.interval.messages=1000000"
    clients = _run(binary, workspace, _isolations(language), _sample(language, "acks-1"), 1, no_fsync)
    assert _failures(clients["checkout"])["lost"].startswith("Set acks=all.")
    assert not _failures(clients["billing"])


@_LANGUAGES
def test_retries_without_idempotence_store_records_twice(binary: Path, workspace: Path, language: str) -> None:
    rounds = 3 if language == "python" else 6  # On a busy machine, a kill can come after the delay.
    clients = _run(binary, workspace, _LOST_ACKNOWLEDGEMENTS * rounds, _sample(language, "no-idempotence"), 1)
    failures = _failures(clients["checkout"])
    assert "enable.idempotence=true" in failures["duplicated"] and "lost" not in failures


def test_committing_offsets_of_undelivered_records_fails_the_chaos_run(binary: Path, workspace: Path) -> None:
    clients = _run(binary, workspace, "delay leader:orders:0 for 3s by 20ms\n", [*_MISTAKES, "skip"], 1)
    assert list(_failures(clients["app"])) == ["skipped"]


@pytest.mark.parametrize(("mode", "failures"), [("open", []), ("hang", ["hanging-transaction"])])
def test_an_open_transaction_fails_the_chaos_run_only_if_it_hangs(
    binary: Path, workspace: Path, mode: str, failures: list[str]
) -> None:
    clients = _run(binary, workspace, "wait 5s\nkill leader:orders:0 for 1s\n", [*_MISTAKES, mode], len(failures))
    found = [(finding["kind"], finding["count"]) for finding in clients["app"]["findings"]]
    assert found == [(kind, 1) for kind in (*failures, "open-transaction")]
