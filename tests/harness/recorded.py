"""Records sends, polls, final reads and node outages in the verifier history."""

import shutil
import socket
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping

from confluent_kafka import Message

from harness import topics
from harness.cluster import Cluster
from harness.history import Fields, History, bounds, place, polled, run_verifier, sent
from harness.local import run_directory
from harness.topics import Partition

#: Events that must appear in the history of a run with node outages, to prove that the faults had an effect.
OUTAGE_EVENTS = ("leader-change", "isr-shrink", "isr-growth")


class Sends:
    """Records one producer's sends. The history identifies each record by its number."""

    def __init__(self, history: History, process: str, topic: str) -> None:
        self._history, self._process, self._topic = history, process, topic
        #: Operation id and partition of each pending send, by record number.
        self._open: dict[int, tuple[int, int | None]] = {}
        self._gave_up = False

    def begin(self, record: int, partition: int | None) -> None:
        """Records the start of a send. A repeated call, after the client's queue was full, is ignored."""
        if record not in self._open:
            number = self._history.invoke(self._process, "send", sends=[sent(self._topic, partition, str(record))])
            self._open[record] = number, partition

    def acknowledged(self, record: int, partition: int, offset: int | None) -> None:
        """Records that the broker acknowledged `record`."""
        number, _ = self._open.pop(record)
        entry = sent(self._topic, partition, str(record), offset)
        self._history.ok(number, sends=[entry], **self._idempotence())

    def unknown(self, record: int, error: str) -> None:
        """Records a delivery failure. The record may or may not be in the log."""
        self._gave_up = True
        number, _ = self._open.pop(record)
        self._history.info(number, error=error, **self._idempotence())

    def _idempotence(self) -> dict[str, bool]:
        # Allows duplicates after a delivery failure, when librdkafka resends in a new producer epoch.
        return {"idempotent": False} if self._gave_up else {}


class Polls:
    """Records the polls of a consumer with manually assigned partitions of one topic."""

    def __init__(self, history: History, process: str, topic: str, number_of: Callable[[bytes], int]) -> None:
        self._history, self._process, self._topic, self._number_of = history, process, topic, number_of
        self._poll = 0

    def assign(self, starts: Mapping[int, int]) -> None:
        """Records the assigned partitions and their start offsets."""
        places = [place(self._topic, partition, start) for partition, start in starts.items()]
        self._history.note(self._process, "assign", partitions=places)

    def begin_poll(self) -> None:
        """Records the start of a poll."""
        self._poll = self._history.invoke(self._process, "poll")

    def identify(self, message: Message) -> str | None:
        """Returns the value that identifies the record in the history."""
        value = message.value()
        return None if value is None else str(self._number_of(value))

    def end_poll(self, messages: Iterable[Message]) -> None:
        """Records the messages that the poll returned."""
        found: dict[int, list[tuple[Fields, ...]]] = defaultdict(list)
        for message in messages:
            partition, offset = message.partition(), message.offset()
            value = self.identify(message) if message.error() is None else None
            if partition is not None and offset is not None and value is not None:
                epoch = message.leader_epoch()
                record = (offset, value)
                found[partition].append(record if epoch is None or epoch < 0 else (*record, epoch))
        self._history.ok(self._poll, polls=[polled(self._topic, number, found[number]) for number in found])


class FinalRead(Polls):
    """Records a new consumer's read of a whole topic at the end of a run."""

    def __init__(self, history: History, topic: str, number_of: Callable[[bytes], int]) -> None:
        super().__init__(history, f"final-{topic}", topic, number_of)
        self._read = history.invoke(self._process, "final-read")

    def reached(self, ends: Mapping[int, tuple[int, int]]) -> None:
        """Records that each partition was read completely between the given (start, end) offsets."""
        places = [bounds(self._topic, partition, start, end) for partition, (start, end) in ends.items()]
        self._history.ok(self._read, partitions=places)


class Outage:
    """Records one node's outage and recovery in the history."""

    def __init__(self, history: History, cluster: Cluster, topic: str, fault: str, node: int) -> None:
        self._history, self._cluster, self._topic = history, cluster, topic
        self._fields = {"fault": fault, "target": f"node {node}"}
        self._node = node
        self._before = topics.wait_in_sync(cluster, topic)
        history.note("nemesis", "fault", phase="start", **self._fields)

    def record_down(self) -> None:
        """Probes that the node is unreachable, then records leader and ISR changes for up to 5 s."""
        try:
            socket.create_connection(self._cluster.address(self._node), timeout=2).close()
            seen = "accepts connections"
        except OSError as error:
            seen = str(error)
        in_force = seen != "accepts connections"
        self._history.note("nemesis", "fault", phase="probe", in_force=in_force, seen=seen, **self._fields)
        client = topics.admin(self._cluster.bootstrap)
        led = any(partition.leader == self._node for partition in self._before.values())
        missing, deadline = {"isr-shrink", *(["leader-change"] if led else [])}, time.monotonic() + 5
        while missing and time.monotonic() < deadline:
            happened = self._changes(topics.describe(client, self._topic) or {})
            for event in missing & happened.keys():
                self._history.note("nemesis", "event", event=event, seen=happened[event])
            missing -= happened.keys()
            time.sleep(0.1)

    def record_recovered(self) -> None:
        """Records that the node has restarted and all replicas are in sync."""
        self._history.note("nemesis", "event", event="isr-growth", seen=f"node {self._node} is in every ISR")
        self._history.note("nemesis", "fault", phase="stop", **self._fields)

    def _changes(self, now: Mapping[int, Partition]) -> dict[str, str]:
        found = {}
        for number, partition in now.items():
            before = self._before[number]
            if before.leader == self._node and partition.leader not in (self._node, -1):
                found["leader-change"] = f"{self._topic}-{number}: {before.leader}, then {partition.leader}"
            if self._node not in partition.isr:
                found["isr-shrink"] = f"{self._topic}-{number}: {partition.isr}"
        return found


def violations(history: History) -> list[str]:
    """Runs the verifier and returns its findings. Keeps a copy of the history if there are any."""
    code, output = run_verifier(history.path)
    if code == 0:
        return []
    kept = run_directory("history") / history.path.name
    kept.parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(history.path, kept)
    return [f"ottla-verifier exited with code {code} on {kept}", *(f"verifier: {line}" for line in output.splitlines())]


class OutputRead(FinalRead):
    """Records the final read of a copy job's output."""

    def identify(self, message: Message) -> str:
        return message.value().decode()
