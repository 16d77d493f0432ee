"""What the suites write into their histories, and that the verifier finds it when the log is wrong."""

import tempfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from harness.acks import AckLog
from harness.history import History, judge, verifier
from harness.load import number_in
from harness.recorded import FinalRead, Sends


@dataclass(frozen=True)
class _Message:
    """As much of a client's message as is asked for."""

    number: int
    place: int

    def error(self) -> None:
        """None."""

    def topic(self) -> str:
        """The only one."""
        return "t"

    def partition(self) -> int:
        """The only one."""
        return 0

    def offset(self) -> int:
        """Where it is."""
        return self.place

    def value(self) -> bytes:
        """As `SteadyLoad` writes it."""
        return b"%012d....." % self.number

    def leader_epoch(self) -> int:
        """Unknown, as librdkafka says it."""
        return -1


def _run(path: Path, *log: int) -> tuple[int, str]:
    """Three records are sent, the last one is not acknowledged; the log holds these."""
    with History(path) as history:
        history.begin("recorded")
        acks = AckLog(Sends(history, "load", "t"))
        for number in range(3):
            acks.sent(0.0, partition=0)
            acks.withdraw()  # The client had no room for it the first time.
            acks.sent(0.0, partition=0)
            if number < 2:
                acks.answered(number, None, _Message(number, number))  # type: ignore[arg-type]
        reading = FinalRead(history, "t", number_in)
        reading.assign({0: 0})
        reading.ask()
        reading.answer([_Message(number, offset) for offset, number in enumerate(log)])  # type: ignore[misc]
        reading.reached({0: (0, len(log))})
    return judge(path)


@pytest.mark.skipif(not verifier().exists(), reason="ottla-verifier is not built")
class TestJudged:
    def _expect(self, code: int, *log: int) -> str:
        with tempfile.TemporaryDirectory() as directory:
            found, said = _run(Path(directory) / "run.jsonl", *log)
        assert found == code, said
        return said

    def test_a_log_with_all_that_was_acknowledged_is_valid(self) -> None:
        self._expect(0, 0, 1)
        self._expect(0, 0, 1, 2)

    def test_a_log_that_lacks_a_record_is_not(self) -> None:
        assert "K-4" in self._expect(1, 0)

    def test_nor_is_one_in_another_order(self) -> None:
        assert "K-22" in self._expect(1, 1, 0)

    def test_nor_is_one_with_a_record_twice(self) -> None:
        assert "K-2" in self._expect(1, 0, 1, 1)
