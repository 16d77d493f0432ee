"""The third-party clients of a chaos run: a librdkafka producer and consumer, and a consumer group.

Every operation and its result is recorded in the history.
"""

import logging
import threading
from collections.abc import Iterable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from confluent_kafka import Consumer, KafkaError, TopicPartition

from harness import topics
from harness.groups import recorded, verdict
from harness.groups.group import CONSUMER_PROTOCOL, Group
from harness.history import History
from harness.load import SteadyLoad, number_in
from harness.recorded import Polls
from harness.topics import CLIENT
from harness.waiting import LimitExceeded, until

THEIRS, GROUP = "chaos-librdkafka", "chaos-group"
PARTITIONS = 6
#: The clients and configs of the group's members, by `--members` choice.
MEMBERS = {
    "classic": ("librdkafka", {}), "consumer": ("librdkafka", CONSUMER_PROTOCOL), "java": ("java", CONSUMER_PROTOCOL),
}
_RECORD_BYTES = 1_000
#: A network partition drops packets silently, so clients need short timeouts to abandon a dead connection.
SHORT_TIMEOUTS = {"socket.timeout.ms": 3000, "request.timeout.ms": 3000, "socket.connection.setup.timeout.ms": 1500}
#: The delivery timeout exceeds every fault's duration, so any delivery failure is a finding.
_DELIVERY_TIMEOUT_MS = 180_000
_FINISH_LIMIT_S = 200.0
_CLOSE_LIMIT_S = 30.0


def _debug_config(contexts: str, path: Path) -> dict[str, Any]:
    """Returns librdkafka settings that log the given debug contexts to `path`."""
    log = logging.getLogger(path.stem)
    log.addHandler(logging.FileHandler(path))
    log.setLevel(logging.DEBUG)
    log.handlers[0].setFormatter(logging.Formatter("%(asctime)s %(message)s"))
    return {"logger": log, "debug": contexts, "log_level": 7}


class Load:
    """All clients of an episode. `finish` stops them gracefully, and leaving the `with` block stops them by force."""

    def __init__(self, bootstrap: str, directory: Path, history: History, rate: float, members: Sequence[str]) -> None:
        self._history, self._bootstrap, self._members = history, bootstrap, members
        topics.create(bootstrap, THEIRS, PARTITIONS)
        # The `eos` log shows sequence numbers and epoch bumps, which explain most idempotence failures.
        debug = _debug_config("eos", directory / "librdkafka.log")
        client = {**SHORT_TIMEOUTS, "message.timeout.ms": _DELIVERY_TIMEOUT_MS, **debug}
        self._steady = SteadyLoad(bootstrap, THEIRS, PARTITIONS, rate, _RECORD_BYTES, client=client, history=history)
        self._tail = Tail(bootstrap, THEIRS, Polls(history, f"reader-{THEIRS}", THEIRS, number_in), directory)
        self.group = Group(GROUP, bootstrap, THEIRS, PARTITIONS, directory, config=SHORT_TIMEOUTS)

    def __enter__(self) -> "Load":
        host = self.group.new_host()
        for number, kind in enumerate(self._members):
            self.group.start(f"member-{number}", host, *MEMBERS[kind])
        self._steady.__enter__()
        self._tail.start()
        until("acknowledgements", 60, lambda: self._steady.acks.acked > PARTITIONS)
        self.group.settle(60)
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._steady.finish(limit_s=0 if kind else 10)
        self._tail.stop()
        self.group.__exit__()

    @property
    def acknowledged(self) -> int:
        """The number of acknowledged records in the librdkafka topic."""
        return self._steady.acks.acked

    def finish(self) -> list[str]:
        """Stops producing, waits for all consumers to reach the end, and returns any failures."""
        self._steady.finish(_FINISH_LIMIT_S)
        found = [f"librdkafka: {error}" for error in self._steady.acks.errors]
        found += self.group.drain(len(self._steady.acks.places()))
        found += self.group.leave()
        found += self._tail.catch_up(self._steady.acks.places().values())
        self._tail.stop()
        found += self._tail.errors
        reading = verdict.read(self.group)
        recorded.write(self._history.path, self.group)
        return found + reading.violations[:20]


class Tail:
    """A librdkafka consumer that tails a topic and records its polls. With a `rack`, it also reads from followers."""

    def __init__(self, bootstrap: str, topic: str, polls: Polls, directory: Path, rack: str = "") -> None:
        self._topic, self._polls = topic, polls
        #: The consumer has lost its position on these partitions, and fetches them no more.
        self.errors: list[str] = []
        # These debug contexts help to diagnose a stuck consumer.
        debug = _debug_config("broker,topic,metadata", directory / f"reader-{topic}.log")
        settings: dict[str, Any] = {
            "bootstrap.servers": bootstrap, "group.id": f"reader-{topic}", "enable.auto.commit": False,
            "auto.offset.reset": "error", "check.crcs": True, "fetch.wait.max.ms": 200,
            "isolation.level": "read_committed", "client.rack": rack, **CLIENT, **SHORT_TIMEOUTS, **debug,
        }
        self._consumer = Consumer(settings)
        self._read = dict.fromkeys(range(PARTITIONS), -1)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tail", daemon=True)

    def start(self) -> None:
        """Starts consuming every partition from offset 0."""
        self._thread.start()

    def catch_up(self, places: Iterable[tuple[int, int]]) -> list[str]:
        """Waits until these partitions and offsets are read. The verifier judges how long that took."""
        ends = dict(sorted(places)).items()
        try:
            until("the reader catches up", _FINISH_LIMIT_S, lambda: all(self._read[at] >= end for at, end in ends))
        except LimitExceeded as error:
            return [f"lag-remains: {error}"]
        return []

    def stop(self) -> None:
        """Stops the consumer. Its polls are already in the history, so the wait for `close` can time out safely."""
        self._stopping.set()
        if self._thread.is_alive():
            self._thread.join(_CLOSE_LIMIT_S)

    def _run(self) -> None:
        self._consumer.assign([TopicPartition(self._topic, number, 0) for number in range(PARTITIONS)])
        self._polls.assign(dict.fromkeys(range(PARTITIONS), 0))
        while not self._stopping.is_set():
            self._polls.begin_poll()
            messages = self._consumer.consume(500, timeout=0.3)
            self._polls.end_poll(messages)
            self._read |= {it.partition(): it.offset() for it in messages if it.error() is None}
            self.errors += [
                f"epoch-fencing: the reader of {self._topic}-{it.partition()}: {error.str()}"
                for it in messages if (error := it.error()) and error.code() == KafkaError._AUTO_OFFSET_RESET
            ]
        self._consumer.close()
