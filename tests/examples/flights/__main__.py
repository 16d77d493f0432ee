"""Stream 336,776 flight records through a cluster while nodes fail, and verify that none is lost or duplicated."""

import argparse
import shutil
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from examples.flights import data, faults
from examples.flights.data import Flight
from examples.flights.group import Group
from examples.flights.producer import PacedProducer
from examples.flights.secure import Secured
from examples.flights.verify import verify
from harness import scenario, target, topics
from harness.acks import longest_stalls
from harness.audit import Audit
from harness.cluster import Cluster, Violation
from harness.console import Console
from harness.history import History, require_verifier
from harness.local import run_directory
from harness.logread import LogReader
from harness.recorded import OUTAGE_EVENTS, FinalRead
from harness.recorded import violations as history_violations

TOPIC = "flights"
PARTITIONS = 12
#: Time allowed for the consumers to catch up after the last record was produced.
_DRAIN_LIMIT_S = 180.0
_FINISH_LIMIT_S = 180.0


def main() -> int:
    parser = argparse.ArgumentParser(prog="examples.flights", description=__doc__)
    target.add_arguments(parser)
    parser.add_argument("--duration", type=float, default=90.0, help="seconds to spend producing (default: 90)")
    parser.add_argument("--calm", action="store_true", help="run without injecting faults")
    parser.add_argument("--secure", action="store_true", help="use TLS, SCRAM and ACLs, and rotate certificates")
    arguments = parser.parse_args()
    if arguments.secure and arguments.target == "kafka":
        parser.error("--secure needs an Ottla target")
    require_verifier()
    console = Console()
    console.step("loading the data set: all flights from New York in 2013")
    flights = data.load()
    console.step(f"{len(flights):,} flights, keyed by tail number ({sum(f.key is None for f in flights):,} unkeyed)")
    secured = Secured(arguments) if arguments.secure else None
    cluster = secured.cluster if secured else target.make(arguments)

    def run() -> None:
        console.step(f"cluster ready at {cluster.bootstrap}; active controller: node {faults.controller(cluster)}")
        directory = run_directory("flights")
        try:
            job(cluster, flights, arguments, console, directory, secured)
        except BaseException:
            print(f"---- client files kept in {directory}", file=sys.stderr)
            raise
        shutil.rmtree(directory)

    return scenario.play(console, cluster, f"flights demo on {cluster.name}", run)


def job(
    cluster: Cluster, flights: Sequence[Flight], arguments: argparse.Namespace, console: Console, directory: Path,
    secured: Secured | None,
) -> None:
    """Produces and consumes while injecting faults, then verifies the result. Raises `Violation` on failure."""
    if secured:
        secured.create_user(TOPIC)
        console.step("created a SCRAM user with ACLs for one topic; all clients use SASL_SSL")
    topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
    console.step(f"created topic {TOPIC}: {PARTITIONS} partitions, replication factor 3, min.insync.replicas=2")
    history = History(directory / "flights.jsonl")
    planned = [] if arguments.calm else [fault.description for fault in faults.SCHEDULE]
    history.begin("flights", planned, [] if arguments.calm else OUTAGE_EVENTS)
    producer = PacedProducer(cluster.bootstrap, TOPIC, flights, arguments.duration, history)
    with history, Group(cluster.bootstrap, TOPIC, len(flights), directory, history.path) as group:
        console.step(f"started a group of {len(group.received)} consumers; producing for {arguments.duration:.0f} s")
        producer.start()
        try:
            watch = _Watch(producer, group, arguments.duration, console)
            if not arguments.calm:
                faults.run(cluster, TOPIC, console, watch, history, secured.rotate if secured else None)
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
        reader = LogReader(cluster.bootstrap, TOPIC, recorded=FinalRead(history, TOPIC, data.row_of))
        found, violations = verify(reader, producer.acks, group, flights)
        _report(console, reader, found, producer, group)
        console.step("verifying the history")
        violations += history_violations(history)
    if violations:
        raise Violation(violations)


class _Watch:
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


if __name__ == "__main__":
    sys.exit(main())
