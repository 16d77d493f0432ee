"""Tests `harness.audit` and `harness.acks` with hand-written logs."""

from collections.abc import Iterator

from harness.acks import UNKNOWN_OFFSET, AckLog, longest_stalls
from harness.audit import audit
from harness.load import number_of
from harness.logread import Record


class _Log:
    """A fake `LogReader` with one partition that holds the given record numbers from offset 0."""

    def __init__(self, *numbers: int, skipping: int | None = None) -> None:
        self._numbers, self._skipping = numbers, skipping
        self.bounds = {0: (0, len(numbers))}

    def __iter__(self) -> Iterator[Record]:
        for offset, number in enumerate(self._numbers):
            if offset != self._skipping:
                yield Record(0, offset, None, b"%012d" % number)


def _found(log: _Log, promised: dict[int, tuple[int, int]], sent: int) -> list[str]:
    """Audits the log and returns the kind of each violation."""
    audited = audit(log, promised, lambda: sent, number_of)  # type: ignore[arg-type]
    return [violation.partition(":")[0] for violation in audited.violations]


class TestAuditFinds:
    def test_the_audit_accepts_a_correct_log(self) -> None:
        assert _found(_Log(0, 1, 2), {0: (0, 0), 1: (0, 1), 2: (0, 2)}, 3) == []

    def test_the_audit_accepts_unacknowledged_records_whether_present_or_absent(self) -> None:
        assert _found(_Log(0, 2), {0: (0, 0)}, 4) == []

    def test_the_audit_reports_a_lost_record(self) -> None:
        assert _found(_Log(0, 1), {0: (0, 0), 1: (0, 1), 2: (0, 2)}, 3) == ["LOST"]

    def test_the_audit_reports_a_duplicate(self) -> None:
        assert _found(_Log(0, 1, 1), {0: (0, 0), 1: (0, 1)}, 2) == ["duplicate"]

    def test_the_audit_reports_a_duplicate_of_an_unacknowledged_record(self) -> None:
        assert _found(_Log(0, 1, 1), {0: (0, 0)}, 2) == ["duplicate"]

    def test_the_audit_reports_records_out_of_order(self) -> None:
        assert _found(_Log(0, 2, 1), {0: (0, 0), 1: (0, 2), 2: (0, 1)}, 3) == ["order"]

    def test_the_audit_reports_a_record_at_the_wrong_offset(self) -> None:
        assert _found(_Log(0, 1), {0: (0, 0), 1: (0, 5)}, 2) == ["moved"]

    def test_the_audit_reports_a_lost_or_moved_record_that_was_acknowledged_without_an_offset(self) -> None:
        assert _found(_Log(0, 1), {0: (0, 0), 1: (0, UNKNOWN_OFFSET)}, 2) == []
        assert _found(_Log(0), {0: (0, 0), 1: (0, UNKNOWN_OFFSET)}, 2) == ["LOST"]
        assert _found(_Log(0, 1), {0: (0, 0), 1: (1, UNKNOWN_OFFSET)}, 2) == ["moved"]

    def test_the_audit_reports_a_record_that_was_never_sent(self) -> None:
        assert _found(_Log(0, 7), {0: (0, 0)}, 2) == ["phantom"]

    def test_the_audit_reports_an_offset_gap(self) -> None:
        assert _found(_Log(0, 1, 2, skipping=1), {0: (0, 0), 2: (0, 2)}, 3) == ["gap"]


class TestStalls:
    def test_a_produce_stall_is_measured_from_the_send_or_the_previous_acknowledgement(self) -> None:
        acks = AckLog()
        for sent, acked in ((0.0, 0.5), (0.1, 2.0), (9.0, 9.2)):
            acks.acknowledged(acks.sent(sent), 3, len(acks) - 1, acked)
        assert longest_stalls(acks) == {3: 1.5}

    def test_the_stall_measurement_ignores_acknowledgements_before_its_start_time(self) -> None:
        acks = AckLog()
        for sent, acked in ((0.0, 5.0), (6.0, 6.25)):
            acks.acknowledged(acks.sent(sent), 0, len(acks) - 1, acked)
        assert longest_stalls(acks, since=5.5) == {0: 0.25}
