"""The cluster interface shared by Ottla processes, Ottla containers and Apache Kafka."""

import abc
import signal
import sys
from pathlib import Path
from types import TracebackType
from typing import Self

from harness.cli import Cli
from harness.codec import Address
from harness.waiting import until

READY_LIMIT_S = 60.0
STOP_LIMIT_S = 60.0
#: Size of the excerpt of each node's log that is printed after a failure.
_TAIL_LINES, _TAIL_COLUMNS = 25, 300


class Cluster(abc.ABC):
    """Nodes that a test can kill, stop and restart. As a context manager, stops all nodes on exit."""

    #: Display name for test output.
    name: str
    #: Ids of all nodes. `broker_ids` is the subset with the broker role.
    node_ids: tuple[int, ...]
    broker_ids: tuple[int, ...]
    #: The `bootstrap.servers` value for clients.
    bootstrap: str
    #: The `ottla` binary for `cli`, also if the nodes run Apache Kafka.
    binary: Path
    #: Monotonic time at which the first node was launched.
    began: float = 0.0
    #: Time allowed for all replicas to rejoin the ISR after a node restarts.
    heal_limit_s: float = 60.0

    @property
    def cli(self) -> Cli:
        """Runs `ottla` commands against this cluster."""
        return Cli(self.binary, self.bootstrap)

    @abc.abstractmethod
    def start(self) -> None:
        """Starts all nodes, sets `began`, and waits until each is ready."""

    @abc.abstractmethod
    def start_node(self, node: int) -> None:
        """Starts one node that is down, without waiting for it."""

    @abc.abstractmethod
    def kill(self, *nodes: int) -> float:
        """Sends SIGKILL to the nodes and waits for them to exit. Returns the monotonic time of the signal."""

    @abc.abstractmethod
    def stop(self, node: int, limit_s: float = STOP_LIMIT_S) -> None:
        """Sends SIGTERM and waits for the node to exit. Raises on an error exit code or a timeout."""

    @abc.abstractmethod
    def is_running(self, node: int) -> bool:
        """Returns whether the node was started and has not exited."""

    @abc.abstractmethod
    def pause(self, node: int) -> None:
        """Suspends the node's process until `resume`."""

    @abc.abstractmethod
    def resume(self, node: int) -> None:
        """Resumes a paused node."""

    @abc.abstractmethod
    def is_paused(self, node: int) -> bool:
        """Returns whether the operating system reports the node's process as suspended."""

    @abc.abstractmethod
    def wait_ready(self, node: int, limit_s: float = READY_LIMIT_S) -> None:
        """Waits until the node is ready to serve requests. Raises immediately if its process exits."""

    @abc.abstractmethod
    def active_controller(self) -> int | None:
        """Returns the id of the active controller, or None if no node claims the role."""

    @abc.abstractmethod
    def rss_bytes(self, node: int) -> int:
        """Returns the node's resident memory."""

    @abc.abstractmethod
    def cpu_seconds(self) -> float:
        """Returns the total CPU time used by the running nodes."""

    @abc.abstractmethod
    def log_tail(self, node: int, lines: int) -> str:
        """Returns the last `lines` lines of the node's output."""

    @abc.abstractmethod
    def close(self, failed: bool) -> None:
        """Stops all nodes. Keeps their logs and data if the test failed."""

    def address(self, broker: int) -> Address:
        """Returns the address of a broker's client listener."""
        host, _, port = self.bootstrap.split(",")[self.broker_ids.index(broker)].rpartition(":")
        return host, int(port)

    def wait_controller(self) -> int:
        """Waits for an active controller, and returns its id."""
        return until("an active controller", 30, self.active_controller)

    def restart(self, *nodes: int) -> None:
        """Starts stopped nodes together, and waits until each is ready."""
        for node in nodes:
            self.start_node(node)
        for node in nodes:
            self.wait_ready(node)

    def roll(self, *nodes: int) -> None:
        """Stops and restarts one node after the other."""
        for node in nodes:
            self.stop(node)
            self.restart(node)

    def stop_all(self) -> None:
        """Stops the brokers, then the dedicated controllers."""
        for node in self.node_ids:
            self.stop(node)

    def log_tails(self) -> str:
        """Returns the last lines of every node's log, for a failure report."""
        lines = []
        for node in self.node_ids:
            lines.append(f"---- {self.name}, node {node}: last log lines")
            lines += [line[:_TAIL_COLUMNS] for line in self.log_tail(node, _TAIL_LINES).splitlines()]
        return "\n".join(lines)

    def __enter__(self) -> Self:
        # Turn SIGTERM into an exception, so that a terminated test still reaches `close` and stops its nodes.
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
        try:
            self.start()
        except BaseException:
            self._report_and_close(failed=True)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._report_and_close(failed=kind is not None)

    def _report_and_close(self, failed: bool) -> None:
        try:
            if failed:
                print(self.log_tails(), file=sys.stderr)
        finally:
            self.close(failed)


class Violation(Exception):
    """The cluster violated a guarantee. Raise it inside the cluster's `with` block to get the node logs printed."""
