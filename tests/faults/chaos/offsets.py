"""Continuously commits and fetches offsets, so that the verifier can check them (rule `committed-offset-went-back`)."""


from functools import partial

from harness.commits import Committer
from harness.groups.watch import CommitWatch
from harness.history import History
from harness.threads import Threads
from harness.waiting import LimitExceeded, until

#: One group per `__consumer_offsets` partition. Consecutive group names hash to consecutive partitions.
_COMMITTERS = 3
_PAUSE_S = 0.3
_FINAL_FETCH_S = 30.0


class Offsets(Threads):
    """Runs committing clients and a monitor of the workload group's offsets, for the duration of a `with` block."""

    def __init__(self, bootstrap: str, group: str, topic: str, partitions: int, history: History) -> None:
        # Leave the checking to the verifier: a retried commit can legitimately be applied after a newer one.
        self._watch = CommitWatch(bootstrap, group, topic, partitions, history)
        self._clients = [Committer(bootstrap, history, f"committer-{number}", topic) for number in range(_COMMITTERS)]
        self.findings: list[str] = []
        super().__init__(partial(self._run, client) for client in self._clients)

    def __enter__(self) -> "Offsets":
        self._watch.__enter__()
        return super().__enter__()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self._watch.__exit__()

    def _run(self, client: Committer) -> None:
        while not self.stopping.wait(_PAUSE_S):
            client.commit()
            client.fetch()
        try:
            until("committed offsets after the last fault", _FINAL_FETCH_S, client.fetch, poll_s=0.2)
        except LimitExceeded as error:
            self.findings.append(str(error))
        client.close()
