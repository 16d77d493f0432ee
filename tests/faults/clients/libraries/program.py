"""The part of the Python programs that no library changes."""

import itertools
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from faults.clients.events import PARTITIONS, ROUND_S, Kind, Role, report


@dataclass(frozen=True)
class Job:
    """The work of one client, which its replacement continues after a fatal error."""

    bootstrap: str
    role: Role
    name: str
    rounds: Iterator[int] = field(default_factory=itertools.count)

    def report_record(self, partition: int, number: int, error: object = None) -> None:
        """Reports the outcome of one record."""
        if error is not None:
            print(f"{self.name}: record {number} of partition {partition}: {error!r}", file=sys.stderr)
        report(self.name, Kind.DONE if error is None else Kind.FAILED, partition, number)

    def report_transaction(self, number: int, error: object = None) -> None:
        """Reports that a round was committed, or aborted because of `error`."""
        for partition in range(PARTITIONS):
            self.report_record(partition, number, error)


Work = Callable[[Job], None]


def main(produce: Work, transact: Work, consume: Work) -> None:
    """Starts the roles of the command line."""
    bootstrap, *clients = sys.argv[1:]
    for client in clients:
        role, name = client.split("=")
        job = Job(bootstrap, Role(role), name)
        work = {Role.DEFAULT: produce, Role.IDEMPOTENT: produce, Role.TRANSACTIONAL: transact}.get(job.role, consume)
        threading.Thread(target=_keep_running, args=(work, job), name=name, daemon=True).start()
    sys.stdin.read()


def _keep_running(work: Work, job: Job) -> None:
    while True:
        try:
            work(job)
        except Exception:
            print(f"{job.name}: {traceback.format_exc()}", file=sys.stderr)
            report(job.name, Kind.FATAL)
            time.sleep(ROUND_S)
