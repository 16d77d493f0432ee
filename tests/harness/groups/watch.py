"""Polls a group's committed offsets as a non-member and checks that they never decrease.

See the guarantee `committed-offsets-survive`.
"""

import os
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from harness.commits import Offsets
from harness.history import History
from harness.threads import Threads
from harness.topics import CLIENT

_EVERY_S = 0.2
#: The offset value for a partition without a committed offset.
_NONE = -1


class CommitWatch(Threads):
    """A thread that polls committed offsets during a `with` block, and once more on exit."""

    def __init__(
        self, bootstrap: str, group: str, topic: str, partitions: int, history: History | None = None
    ) -> None:
        self.violations: list[str] = []
        self.responses = 0
        #: The last committed offset seen for each partition, or -1 if there is none.
        self.offsets: dict[int, int] = {}
        self._group, self._partitions = group, [TopicPartition(topic, number) for number in range(partitions)]
        self._consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group, "log_level": 2, **CLIENT})
        # Discard the operations if the run has no history.
        sink = history or History(Path(os.devnull))
        self._stored = Offsets(self._consumer, sink, f"watch-{group}", group)
        super().__init__([self._run])

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self._fetch(30)
        self._consumer.close()

    def _run(self) -> None:
        while not self.stopping.wait(_EVERY_S):
            self._fetch(5)

    def _fetch(self, limit_s: float) -> None:
        response = self._stored.committed(self._partitions, limit_s)
        self.responses += bool(response)  # The result is empty while the coordinator is moving.
        for partition, offset in response.items():
            before, now = self.offsets.get(partition, _NONE), _NONE if offset is None else offset
            if now < before:
                self.violations.append(
                    f"{self._group}: partition {partition} was committed at {before}, then at {now} "
                    "(guarantee committed-offsets-survive)"
                )
            self.offsets[partition] = now
