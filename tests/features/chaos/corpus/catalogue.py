"""The applications by which `ottla chaos` is judged, each with its options and its right verdict."""

import shlex
import sys
from dataclasses import dataclass
from pathlib import Path

SOURCES = Path(__file__).with_name("apps")
_EXAMPLES = SOURCES.parents[3] / "examples/chaos"
_TIMER = SOURCES / "ledger_timer.py"
_AT_LEAST_ONCE = ("--feed=orders", "--expect=orders:invoices:at-least-once:json=id")
_EXACTLY_ONCE = ("--feed=orders", "--expect=orders:invoices:exactly-once:json=id")
#: The file with repeating keys, which `reported/feed.py` prints, in the parent of a run's directory.
KEYED_FEED = "keyed-orders.txt"
_KEYED = f"--feed=orders=../{KEYED_FEED}"
_AUDITED = ("--feed=orders", "--check=" + shlex.join((sys.executable, str(SOURCES / "audit.py"))))


@dataclass(frozen=True)
class Application:
    name: str
    #: What it does wrong. `None` if it is correct.
    bug: str | None
    options: tuple[str, ...]
    command: tuple[str, ...]


def _python(path: Path, *arguments: str) -> tuple[str, ...]:
    return (sys.executable, str(path), *arguments)


def _java(*arguments: str) -> tuple[str, ...]:
    return ("java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", *arguments)


def _reported(file: str, bug: str, *options: str) -> tuple[Application, Application]:
    """Returns an application that was written after a public bug report, and its fixed version. Each has its own
    audit, which must agree with the verdict."""
    path = SOURCES / "reported" / file
    command = _java(path.stem) if path.suffix == ".java" else _python(path)
    options = (*options, "--check=" + shlex.join((*command, "audit")))
    name = f"reported-{path.stem.lower()}"
    return Application(name, bug, options, command), Application(f"{name}-fixed", None, options, (*command, "fixed"))


def _copies(topic: str, guarantee: str = "at-least-once") -> tuple[str, ...]:
    return ("--feed=orders", f"--expect=orders:{topic}:{guarantee}:json=id")


APPLICATIONS = (
    Application("invoices", "commits without a flush", _AT_LEAST_ONCE, _python(_EXAMPLES / "invoices.py")),
    Application("invoices-fixed", None, _AT_LEAST_ONCE, _python(_EXAMPLES / "invoices.py", "fixed")),
    Application("java-auto-commit", "commits what is still unsent", _AT_LEAST_ONCE, _java("Copy", "auto-commit")),
    Application("java-kip-848", None, _AT_LEAST_ONCE, _java("Copy", "flush-then-commit")),
    Application("streams-default", "has no transactions", _EXACTLY_ONCE, _java("Copy", "at_least_once")),
    Application("streams-exactly-once", None, _EXACTLY_ONCE, _java("Copy", "exactly_once_v2")),
    Application("ledger-inserts", "books redelivered orders twice", _AUDITED, _python(SOURCES / "ledger_inserts.py")),
    Application("seek-to-end", "skips the backlog on assignment", _AUDITED, _python(SOURCES / "seek_to_end.py")),
    Application(
        "unchecked-delivery", "ignores failed sends", _AT_LEAST_ONCE, _python(SOURCES / "unchecked_delivery.py"),
    ),
    Application("early-marker", "marks unsent orders as done", _AT_LEAST_ONCE, _python(SOURCES / "early_marker.py")),
    Application("java-last-offset", "commits one offset too low", _EXACTLY_ONCE, _java("LastOffset")),
    Application("java-silent-worker", "outlives its failed poll loop", _AT_LEAST_ONCE, _java("SilentWorker")),
    Application("ledger-offsets", None, _AUDITED, _python(SOURCES / "ledger_offsets.py")),
    Application(
        "dead-letters", None, ("--feed=orders", "--expect=orders:invoices+dead-letters:at-least-once:json=id"),
        _python(SOURCES / "dead_letters.py"),
    ),
    Application("transactions", None, (*_EXACTLY_ONCE, "--instances=2"), _python(SOURCES / "transactions.py")),
    Application("streams-running-totals", None, _EXACTLY_ONCE, _java("RunningTotals")),
    Application("timer", None, _AUDITED, _python(_TIMER)),
    Application("timer-stores-early", "commits orders that wait", _AUDITED, _python(_TIMER, "stores-early")),
    Application("timer-latest", "starts at the end of the log", _AUDITED, _python(_TIMER, "latest")),
    Application("timer-quits", "exits with 0 after an error", _AUDITED, _python(_TIMER, "quits")),
    Application(
        "no-rewind", "skips what it has aborted", _EXACTLY_ONCE, _python(SOURCES / "relay.py", "aborts-without-rewind"),
    ),
    Application(
        "revoke-commits", "commits an unbooked batch on revocation", (*_AUDITED, "--instances=2"),
        _python(SOURCES / "revoke_commits.py"),
    ),
    Application(
        "leader-ack", "confirms with acks=1 on a topic without fsync",
        ("--topic=orders", "--override=log.flush.interval.messages=1000000"), _python(SOURCES / "leader_ack.py"),
    ),
    Application("checkpoint-file", "saves its offsets late", _AUDITED, _python(SOURCES / "checkpoint_file.py")),
    Application("memory-filter", "forgets the ids it has seen", _EXACTLY_ONCE, _python(SOURCES / "memory_filter.py")),
    Application(
        "java-stale-offsets", "commits revoked partitions", (*_EXACTLY_ONCE, "--instances=2"), _java("StaleOffsets"),
    ),
    Application("streams-held-in-memory", "buffers outside a store", _EXACTLY_ONCE, _java("HeldInMemory")),
    Application("outbox", None, _AT_LEAST_ONCE, _python(SOURCES / "outbox.py")),
    Application("supervised-async", None, _AT_LEAST_ONCE, _python(SOURCES / "supervised_async.py")),
    Application("keyed-ledger", None, _AUDITED, _python(SOURCES / "keyed_ledger.py")),
    Application("java-fresh-clients", None, (*_EXACTLY_ONCE, "--instances=2"), _java("FreshClients")),
    *_reported("Invoicer.java", "accepts unprocessed records when it stops", *_copies("invoices")),
    *_reported("dispatcher.py", "rejects an order after a timeout", *_copies("dispatches")),
    *_reported("archiver.py", "ends its restore at an empty poll", *_copies("archive", "exactly-once")),
    *_reported("spending.py", "restores nothing after a failed lookup", _KEYED, "--topic=spending"),
    *_reported("balances.py", "restores up to the last stable offset", _KEYED, "--topic=balances", "--instances=2"),
    *_reported("ledger.py", "keeps the totals of a revoked partition", _KEYED, "--instances=2"),
    *_reported("relay.py", "sends again behind newer records", _KEYED, _copies("order-events")[1]),
    *_reported("receipts.py", "commits without checking its sends", *_copies("receipts")),
    *_reported("Payments.java", "reads on after an abort", *_copies("payments", "exactly-once")),
    *_reported("screener.py", "commits past orders in flight", *_copies("screened")),
)
