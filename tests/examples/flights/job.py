"""Streams the flights through a cluster, and verifies that none is lost or duplicated."""

import shutil
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from examples.flights.group import Group
from examples.flights.producer import PacedProducer
from examples.flights.verify import verify
from harness import topics
from harness.acks import longest_stalls
from harness.audit import Audit
from harness.cluster import Violation
from harness.console import Console
from harness.flights import data
from harness.flights.data import Flight
from harness.history import History
from harness.local import run_directory
from harness.logread import LogReader
from harness.recorded import FinalRead

TOPIC = "flights"
PARTITIONS = 12
#: Time allowed for the consumers to catch up after the last record was produced.
_DRAIN_LIMIT_S = 180.0
_FINISH_LIMIT_S = 180.0


@contextmanager
def client_files() -> Iterator[Path]:
    """A directory for the consumers' files, which is kept after a failure."""
    directory = run_directory("flights")
    try:
        yield directory
    except BaseException:
        print(f"---- client files kept in {directory}", file=sys.stderr)
        raise
    shutil.rmtree(directory)


def job(
    bootstrap: str, duration_s: float, console: Console, directory: Path, history: History | None = None,
    inject_faults: Callable[["Watch"], None] | None = None,
) -> list[str]:
    """Produces, consumes and audits the flights. Returns the violations, or raises `Violation` if it cannot finish."""
    flights: Sequence[Flight] = data.load()
    console.step(f"loaded the {len(flights):,} flights from New York in 2013, keyed by tail number")
    topics.create(bootstrap, TOPIC, PARTITIONS)
    console.step(f"created topic {TOPIC}: {PARTITIONS} partitions, replication factor 3, min.insync.replicas=2")
    producer = PacedProducer(bootstrap, TOPIC, flights, duration_s, history)
    with Group(bootstrap, TOPIC, len(flights), directory, history.path if history else None) as group:
        console.step(f"started a group of {len(group.received)} consumers; producing for {duration_s:.0f} s")
        producer.start()
        try:
            watch = Watch(producer, group, duration_s, console)
            if inject_faults:
                inject_faults(watch)
            producer.faults_over()
            watch.reach(1.0)
            producer.finish(_FINISH_LIMIT_S)
            acks = producer.acks
            console.step(f"{acks.acked:,} of {len(flights):,} records acknowledged, {len(acks.errors)} errors")
            watch.drain()
        finally:
            producer.abandon()
        group.leave()
        console.step("consumers finished; reading the whole topic again to verify it")
        reader = LogReader(bootstrap, TOPIC, recorded=FinalRead(history, TOPIC, data.row_of) if history else None)
        found, violations = verify(reader, producer.acks, group, flights)
        _report(console, reader, found, producer, group)
    return violations


class Watch:
    """Waits for milestones of the run while updating the progress bar."""

    def __init__(self, producer: PacedProducer, group: Group, duration_s: float, console: Console) -> None:
        self._producer, self._group, self._duration_s, self._console = producer, group, duration_s, console

    def reach(self, share: float) -> None:
        """Waits until the fraction `share` of the flights has been sent."""
        while self._producer.share_sent < share and self._producer.running:
            self._tick()
        if self._producer.acks.errors:
            raise Violation([f"produce: {error}" for error in self._producer.acks.errors])

    def spend(self, share: float) -> None:
        """Waits for the fraction `share` of the planned duration."""
        until = time.monotonic() + share * self._duration_s
        while time.monotonic() < until:
            self._tick()

    def drain(self) -> None:
        """Waits until the group has consumed every flight. On a timeout, verification reports the missing ones."""
        deadline = time.monotonic() + _DRAIN_LIMIT_S
        while not self._group.complete and time.monotonic() < deadline:
            self._tick()

    def _tick(self) -> None:
        time.sleep(0.25)
        self._group.update()
        note = f"acknowledged {self._producer.acks.acked:,}, consumed {len(self._group.places):,}"
        if self._producer.share_sent < 1:
            self._console.progress("produced", len(self._producer.acks), data.FLIGHTS, note)
        else:
            self._console.progress("consumed", len(self._group.places), data.FLIGHTS)


def _report(console: Console, reader: LogReader, found: Audit, producer: PacedProducer, group: Group) -> None:
    stalls = longest_stalls(producer.acks)
    console.table(
        ("partition", "log start", "log end", "flights", "longest stall (ms)"),
        [(p, start, end, found.counts[p], stalls.get(p, 0.0) * 1000) for p, (start, end) in reader.bounds.items()],
    )
    console.step(f"stored: {sum(found.counts.values()):,} records, {len(found.places):,} distinct flights")
    seen = ", ".join(f"{count:,}" for count in group.received)
    redelivered = sum(group.received) - len(group.places)
    console.step(
        f"consumed: {len(group.places):,} distinct flights (per consumer: {seen}; redelivered: {redelivered:,})"
    )
    console.step(f"longest produce stall on any partition: {max(stalls.values(), default=0.0) * 1000:,.0f} ms")
