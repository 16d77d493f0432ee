"""Checks that the verifier accepts or rejects the histories that `harness.recorded` writes."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.acks import AckLog
from harness.history import History, run_verifier, verifier
from harness.load import number_in
from harness.recorded import FinalRead, Sends


@dataclass(frozen=True)
class _Message:
    """A minimal fake of `confluent_kafka.Message`."""

    number: int
    place: int

    def error(self) -> None:
        """Returns None, meaning no error."""

    def topic(self) -> str:
        return "t"

    def partition(self) -> int:
        return 0

    def offset(self) -> int:
        return self.place

    def value(self) -> bytes:
        """Returns a value in the format of `SteadyLoad`."""
        return b"%012d....." % self.number

    def leader_epoch(self) -> int:
        """Returns -1, librdkafka's value for an unknown epoch."""
        return -1


def _run(path: Path, *log: int) -> tuple[int, str]:
    """Verifies a history with three sends, the last unacknowledged, and a final read of the records in `log`."""
    with History(path) as history:
        history.begin("recorded")
        acks = AckLog(Sends(history, "load", "t"))
        for number in range(3):
            acks.sent(0.0, partition=0)
            acks.withdraw()  # Simulate a full client queue on the first attempt.
            acks.sent(0.0, partition=0)
            if number < 2:
                acks.on_delivery(number, None, _Message(number, number))  # type: ignore[arg-type]
        reading = FinalRead(history, "t", number_in)
        reading.assign({0: 0})
        reading.begin_poll()
        reading.end_poll([_Message(number, offset) for offset, number in enumerate(log)])  # type: ignore[misc]
        reading.reached({0: (0, len(log))})
    return run_verifier(path)


@pytest.mark.skipif(not verifier().exists(), reason="ottla-verifier is not built")
class TestVerifier:
    def _expect(self, code: int, *log: int) -> str:
        with tempfile.TemporaryDirectory() as directory:
            found, output = _run(Path(directory) / "run.jsonl", *log)
        assert found == code, output
        return output

    def test_a_log_with_all_acknowledged_records_is_valid(self) -> None:
        self._expect(0, 0, 1)
        self._expect(0, 0, 1, 2)

    def test_the_history_verifier_detects_a_lost_record(self) -> None:
        assert "missing-from-final-read" in self._expect(1, 0)

    def test_the_history_verifier_detects_reordered_records(self) -> None:
        assert "acked-at-other-offset" in self._expect(1, 1, 0)

    def test_the_history_verifier_detects_a_duplicate_record(self) -> None:
        assert "duplicate-record" in self._expect(1, 0, 1, 1)
