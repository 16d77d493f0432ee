"""Continuously creates and deletes topics, sending each request to one node without retries.

The verifier checks that the responses are linearizable (rule `admin-not-linearizable`).
"""

import itertools
from functools import partial
from random import Random

from harness import raw
from harness.chaos.rig import Rig
from harness.codes import Code
from harness.history import History
from harness.threads import Threads

PREFIX = "name-"
_PAUSE_S = 0.4
_LIMIT_S = 5.0
#: Operations per topic name and client. A small number keeps the linearizability search cheap.
_OPERATIONS = 8


class TopicChurn(Threads):
    """Two clients that race to create and delete the same topics, for the duration of a `with` block."""

    def __init__(self, rig: Rig, history: History, seed: int) -> None:
        self._rig, self._history = rig, history
        super().__init__(partial(self._run, f"names-{number}", Random(seed + number)) for number in range(2))

    def _run(self, process: str, random: Random) -> None:
        for number in itertools.count():
            if self.stopping.wait(_PAUSE_S):
                return
            self._change(process, random, f"{PREFIX}{number // _OPERATIONS}", random.choice(("create", "delete")))

    def _change(self, process: str, random: Random, name: str, action: str) -> None:
        address = self._rig.cluster.address(random.choice(self._rig.cluster.node_ids))
        operation = self._history.invoke(process, "admin", action=action, name=name)
        partitions = 1 if action == "create" else None
        code, message = raw.change_topic(address, name, _LIMIT_S, partitions)
        if code == 0:
            self._history.ok(operation)
        elif code == (Code.TOPIC_ALREADY_EXISTS if action == "create" else Code.UNKNOWN_TOPIC_OR_PARTITION):
            self._history.fail(operation, error=message)
        else:
            self._history.info(operation, error=message)


def complete_only_on(rig: Rig, node: int) -> list[str]:
    """Returns the topics of `TopicChurn` that have no other replica in their ISR or ELR, as far as `node` knows.

    That is so if a topic was created while no other broker was in service.
    """
    response = raw.try_call(rig.cluster.address(node), "DescribeTopicPartitions", 0, 30, ResponsePartitionLimit=2000)
    return [
        topic["Name"] for topic in (response["Topics"] if response else ()) for partition in topic["Partitions"]
        if topic["Name"].startswith(PREFIX)
        and {*partition["IsrNodes"], *(partition["EligibleLeaderReplicas"] or ())} == {node}
    ]
