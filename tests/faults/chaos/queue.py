"""A share group that works through the librdkafka topic (rules `two-locks`, `finished-record-redelivered`,
`record-never-finished`).
"""

from collections.abc import Sequence

from faults.chaos.load import PARTITIONS, SHORT_TIMEOUTS, THEIRS
from harness.chaos.rig import Rig
from harness.clients.workers import GROUP_CONFIGS, Workers
from harness.history import History
from harness.waiting import until

_GROUP = "chaos-queue"
_DRAIN_LIMIT_S = 90


class Queue(Workers):
    """The share consumers of an episode."""

    def __init__(self, rig: Rig, history: History, clients: Sequence[str]) -> None:
        timeouts = {key: ms for key, ms in SHORT_TIMEOUTS.items() if key.startswith("socket.")}
        super().__init__(rig.cluster.bootstrap, _GROUP, THEIRS, history, clients, timeouts)
        self._cli = rig.cluster.cli
        self._cli.run("config set", f"group/{_GROUP}", *(f"{key}={value}" for key, value in GROUP_CONFIGS.items()))

    def drain(self) -> None:
        """Waits until the group has finished every record."""

        def has_no_lag() -> bool:
            (group,) = self._cli.json("group describe", _GROUP)
            return [row["lag"] for row in group["partitions"]] == [0] * PARTITIONS

        until(f"{_GROUP} without lag", _DRAIN_LIMIT_S, has_no_lag, poll_s=0.5)
