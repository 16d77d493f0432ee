"""One episode: `ottla chaos` injects the faults and checks its own workload, while librdkafka clients run too."""

import argparse
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from faults.chaos import transactions
from faults.chaos.load import GROUP, PARTITIONS, THEIRS, Load
from faults.chaos.offsets import Offsets
from faults.chaos.queue import Queue
from faults.chaos.transactions import CopyJob
from harness import history as histories
from harness import topics
from harness.chaos.driver import Driver
from harness.chaos.kinds.whole import SNAPSHOT_ENTRIES
from harness.chaos.names import TopicChurn
from harness.chaos.rig import Rig
from harness.cluster import Violation
from harness.history import History
from harness.invariants import violated_invariants
from harness.load import number_in
from harness.logread import LogReader, read_to_eof
from harness.properties import SELECTOR
from harness.recorded import FinalRead
from harness.replicas import unequal
from harness.waiting import LimitExceeded, until

#: The recovery deadline (guarantee recovery-after-faults) passed to the verifier. It includes the time that consumers
#: need to reconnect.
_HEAL_LIMIT_MS = 60_000
_NEVER = str(2**63 - 1)


def properties(arguments: argparse.Namespace) -> dict[str, str]:
    """Returns the nodes' settings: segments roll, logs are compacted and controllers take snapshots often."""
    often = {
        "log.segment.bytes": str(1 << 20), "log.cleaner.backoff.ms": "500",
        "ottla.controller.snapshot.entries": str(SNAPSHOT_ENTRIES),
        # A broker whose clock was set back would reject records as too far in the future.
        "log.message.timestamp.after.max.ms": _NEVER,
    }
    return often | SELECTOR | ({"log.flush.interval.messages": _NEVER} if arguments.page else {})


def play(rig: Rig, arguments: argparse.Namespace, options: list[str], log: Callable[[str], None]) -> None:
    """Runs `ottla chaos` with `options` on a started rig. Raises `Violation` unless everything passed."""
    directory, bootstrap, found = arguments.inside, rig.cluster.bootstrap, []
    commands = transactions.commands(arguments.copy_jobs, log)
    with History(directory / "body.jsonl") as body, ExitStack() as stack:
        with Load(bootstrap, directory, body, arguments.rate, arguments.members) as load, ExitStack() as consumers:
            jobs = [
                stack.enter_context(CopyJob(rig, client, command, directory, body, arguments.seed))
                for client, command in commands.items()
            ]
            queue = None
            if arguments.share_consumers:
                queue = consumers.enter_context(Queue(rig, body, arguments.share_consumers))
                queue.wait_for_progress()
            with TopicChurn(rig, body, arguments.seed), Offsets(bootstrap, GROUP, THEIRS, PARTITIONS, body) as offsets:
                if code := Driver(rig, body, arguments.seed).run(directory, options):
                    raise Violation([f"ottla chaos exited with code {code}"])
                for job in jobs:
                    job.heal()
            log("waiting for the foreign clients to catch up")
            if queue:
                queue.wait_for_progress()
            found += offsets.findings + load.finish()
            if queue:
                queue.drain()
                log(f"commits of the share consumers: {dict(queue.commits)}")
        found += [finding for job in jobs for finding in job.finish(load.acknowledged)]
        found += transactions.open_transactions(rig)
        for job in jobs:
            job.final_read()
            log(job.summary())
        for _ in LogReader(bootstrap, THEIRS, recorded=FinalRead(body, THEIRS, number_in)):
            pass
    found += _compaction(bootstrap, directory) + _replicas(rig, [THEIRS, *(job.output for job in jobs)])
    found += violated_invariants(rig.cluster) + _verify(directory, jobs, arguments.seed)
    if found:
        raise Violation(found)


class _UnrecordedRead(FinalRead):
    def identify(self, message: object) -> str:
        return ""


def _compaction(bootstrap: str, directory: Path) -> list[str]:
    """Checks that the compacted topic of `ottla chaos` has lost records, and that librdkafka can read it."""
    names = until("the topics", 30, partial(topics.describe_all, topics.admin(bootstrap)))
    (name,) = (name for name in names if name.endswith("-keyed"))
    with History(directory / "keyed.jsonl") as history:
        removed = read_to_eof(bootstrap, name, len(names[name]), _UnrecordedRead(history, name, int))
    return [] if removed else [f"compaction-keeps-latest: {name} was never compacted"]


def _replicas(rig: Rig, names: list[str]) -> list[str]:
    """Checks that the replicas of each partition become byte-identical (guarantee `log-matching`)."""
    try:
        until("equal replicas", 30, lambda: not any(unequal(rig.cluster, topic) for topic in names), poll_s=0.5)
    except LimitExceeded as error:
        return [f"log-matching: {error}", *(line for topic in names for line in unequal(rig.cluster, topic)[:6])]
    return []


def _verify(directory: Path, jobs: list[CopyJob], seed: int) -> list[str]:
    """Joins the histories of the foreign clients, and runs the verifier."""
    whole = directory / "history.jsonl"
    with History(whole) as history:
        outputs = {job.output: {"transactional": True} for job in jobs}
        history.begin(f"chaos {seed}", (), (), outputs, _HEAL_LIMIT_MS, dict.fromkeys(outputs, THEIRS))
    with whole.open("ab") as to, (directory / "body.jsonl").open("rb") as rest:
        shutil.copyfileobj(rest, to)
        to.writelines(job.history_lines() for job in jobs)
    code, output = histories.run_verifier(whole)
    print(output[:6000], flush=True)
    return [f"ottla-verifier exited with code {code}"] if code else []
