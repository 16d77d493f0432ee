"""The transactional chaos workload: exactly-once copy jobs whose processes are killed, paused and fenced."""

import shutil
import signal
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random

from confluent_kafka import Message

from faults.chaos.load import PARTITIONS, THEIRS, Tail
from harness import topics
from harness.chaos.rig import Rig
from harness.clients import java
from harness.history import History
from harness.kafka import kafka_home
from harness.logread import read_to_eof
from harness.process import Process
from harness.recorded import OutputRead, Polls
from harness.waiting import LimitExceeded, until

CLIENTS = ("librdkafka", "java")
_INSTANCES = 2
#: Longer than the jobs' transaction timeout and session timeout.
_PAUSE_S = 12.0
_CATCH_UP_LIMIT_S = 120.0
#: The jobs' transaction timeout plus the time by which a transaction may outlive it (guarantee transactions-time-out).
_OPEN_LIMIT_S = 10.0 + 30.0
_NOT_FOUND = 3


def commands(clients: Sequence[str], log: Callable[[str], None]) -> dict[str, list[str]]:
    """Returns the command of each client's copy job. Leaves out Java if it is unavailable."""
    found = {"librdkafka": [sys.executable, "-m", "faults.chaos.copier"]} if "librdkafka" in clients else {}
    if "java" in clients:
        home = kafka_home()
        if home is None or shutil.which("javac") is None:
            log("!! SKIPPED: the Java copy job needs KAFKA_HOME and javac")
        else:
            classes = java.compiled(home, Path(__file__).parent / "java")
            options = ["-Xmx128M", *java.QUICK]
            libs = [jar for name in ("kafka-clients", "slf4j-api") for jar in home.glob(f"libs/{name}-*.jar")]
            found["java"] = ["java", *options, "-cp", ":".join(map(str, [classes, *libs])), "Copier"]
    return found


class _OutputPolls(Polls):
    """Records the polls of an output topic, and collects the inputs that have been copied."""

    def __init__(self, history: History, topic: str) -> None:
        super().__init__(history, f"reader-{topic}", topic, int)
        self.copied: set[str] = set()

    def identify(self, message: Message) -> str:
        value = message.value().decode()
        self.copied.add(value.partition("@")[0])
        return value


class CopyJob:
    """A consumer group that copies the librdkafka topic in transactions, and a consumer that tails its output."""

    def __init__(
        self, rig: Rig, client: str, command: Sequence[str], directory: Path, history: History, seed: int,
    ) -> None:
        self.output = f"chaos-copy-{client}"
        self._rig, self._client, self._command, self._history = rig, client, command, history
        self._directory = directory / self.output
        self._directory.mkdir()
        topics.create(rig.cluster.bootstrap, self.output, PARTITIONS)
        self._polls = _OutputPolls(history, self.output)
        self._random = Random(f"{seed}-{client}")
        rack = str(self._random.choice(rig.cluster.node_ids))
        self._tail = Tail(rig.cluster.bootstrap, self.output, self._polls, directory, rack)
        #: Every process that was started, and the current process of each instance.
        self._started: list[Process] = []
        self._current: dict[int, Process] = {}
        self._faults: Counter[str] = Counter()
        self._healed, self._stopping = threading.Event(), threading.Event()
        self._supervisor = threading.Thread(target=self._supervise, name=self.output, daemon=True)

    def __enter__(self) -> "CopyJob":
        self._tail.start()
        self._supervisor.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._healed.set()
        self._stopping.set()
        self._supervisor.join()
        for process in self._started:
            process.signal(signal.SIGKILL)
            process.wait(30)
        self._tail.stop()

    def heal(self) -> None:
        """Stops injecting faults into the job's processes."""
        self._healed.set()

    def finish(self, inputs: int) -> list[str]:
        """Waits until `inputs` records are copied, kills the job, and returns any failures."""
        try:
            until(f"{inputs} records in {self.output}", _CATCH_UP_LIMIT_S, lambda: len(self._polls.copied) >= inputs)
        except LimitExceeded as error:
            return [f"atomic-transactions: {error}; found {len(self._polls.copied)}", *self._tail.errors]
        finally:
            self.__exit__()
        return self._tail.errors

    def final_read(self) -> None:
        """Reads the whole output into the history. No transaction may be open."""
        read_to_eof(self._rig.cluster.bootstrap, self.output, PARTITIONS, OutputRead(self._history, self.output, int))

    def history_lines(self) -> bytes:
        """Returns the history of all job processes, without any last line that SIGKILL truncated."""
        files = [path.read_bytes() for path in sorted(self._directory.glob("*.jsonl"))]
        return b"".join(text[: text.rfind(b"\n") + 1] for text in files)

    def summary(self) -> str:
        """Returns one line of statistics."""
        lines = self.history_lines()
        begun, committed = lines.count(b'"begin-transaction"'), lines.count(b'"ok","op":"commit-transaction"')
        return (
            f"{self.output}: {len(self._polls.copied)} records, {committed} of {begun} transactions committed, "
            f"{len(self._started)} processes, faults {dict(self._faults)}"
        )

    def _supervise(self) -> None:
        """Restarts processes that exit, and injects a fault every few seconds."""
        fault_at = time.monotonic() + self._random.uniform(5, 8)
        while not self._stopping.wait(0.2):
            for instance in range(_INSTANCES):
                if instance not in self._current or not self._current[instance].alive:
                    self._start(instance)
            if time.monotonic() >= fault_at and not self._healed.is_set():
                self._inject(self._random.randrange(_INSTANCES))
                fault_at = time.monotonic() + self._random.uniform(5, 20)

    def _inject(self, instance: int) -> None:
        fault = self._random.choice(("kill", "kill", "pause", "zombie")) if self._faults else "kill"
        self._faults[fault] += 1
        process = self._current[instance]
        if fault == "kill":
            process.signal(signal.SIGKILL)
            return
        process.signal(signal.SIGSTOP)
        if fault == "pause":
            self._healed.wait(_PAUSE_S)
            process.signal(signal.SIGCONT)
            return
        # The old process resumes after a replacement has taken over its transactional id.
        self._start(instance)
        self._healed.wait(3)
        process.signal(signal.SIGCONT)
        self._healed.wait(3)
        process.signal(signal.SIGKILL)

    def _start(self, instance: int) -> None:
        history = self._directory / f"{self._client}-{len(self._started)}.jsonl"
        arguments = [self._rig.cluster.bootstrap, THEIRS, self.output, f"{self.output}-{instance}", history]
        self._current[instance] = Process.spawn([*self._command, *arguments], history.with_suffix(".log"))
        self._started.append(self._current[instance])


def open_transactions(rig: Rig) -> list[str]:
    """Waits until no partition has an open transaction, and returns a finding if one remains.

    See the guarantee `transactions-time-out`.
    """
    deadline = time.monotonic() + _OPEN_LIMIT_S
    while True:
        listed = rig.cluster.cli.attempt("transaction list --open")
        if listed.code == _NOT_FOUND:
            return []
        if time.monotonic() > deadline:
            return [
                f"transactions-time-out: transactions are still open after {_OPEN_LIMIT_S:.0f} s: "
                f"{listed.out}{listed.err}"
            ]
        time.sleep(0.2)
