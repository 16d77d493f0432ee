"""Runs `ottla chaos` beside a test that changes the cluster, and lets the test say when each round strikes."""

import re
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness import http
from harness.chaos.driver import Driver
from harness.chaos.rig import Rig
from harness.history import History
from harness.waiting import until

#: A fault without effect, called a hold, which begins only when the test allows it. The later faults of the same round
#: of `ottla chaos` wait for the hold.
_HOLD = {
    "name": "hold", "resources": [], "scope": "all", "seconds": (0, 0), "loss": "nothing", "expects_fencing": False,
}
_LIMIT_S = 300
_RECEIVED = "kafka_server_brokertopicmetrics_replicationbytesin_total"


class Background(Driver):
    """Each round runs between two holds, so that `ottla chaos` checks the cluster's health only between test steps."""

    def __init__(self, rig: Rig, history: History) -> None:
        super().__init__(rig, history, seed=0)
        self.offers.append(_HOLD)
        #: The test and a hold meet twice: when the hold is reached, and when it ends.
        self._meeting = threading.Barrier(2)
        self._in_effect: set[tuple[str, int]] = set()
        self._received_before_exits = 0.0

    @contextmanager
    def running(self, directory: Path, rounds: Sequence[str]) -> Iterator[None]:
        """Runs the built-in workload throughout the block, which must call `round` for each of `rounds`."""
        scenario = directory / "faults.txt"
        scenario.write_text("".join(f"wait 0s\nhold all for 0s and {it} and hold all for 0s\n" for it in rounds))
        with ThreadPoolExecutor(1) as pool:
            run = pool.submit(self.run, directory, [f"--scenario={scenario}", f"--report={directory}/chaos.html"])
            run.add_done_callback(lambda _: self._meeting.abort())
            try:
                yield
                assert run.result(_LIMIT_S) == 0, "ottla chaos did not pass, see its output"
            finally:
                self._meeting.abort()
                self.abort()

    @contextmanager
    def round(self) -> Iterator[None]:
        """Waits until `ottla chaos` finds the cluster healthy. The block calls `strike`, and leaves it healthy."""
        self._meet()
        yield
        self._meet()

    def strike(self) -> None:
        """Lets the faults of the current `ottla chaos` round begin, and waits until all of them have ended."""
        self._meet()
        self._meet()
        until("the faults to end", _LIMIT_S, lambda: not self._in_effect, poll_s=0.1)

    def received_bytes(self) -> float:
        """Returns the bytes that all followers have appended so far, in all their processes."""
        running = filter(self._cluster.is_running, self._cluster.broker_ids)
        return self._received_before_exits + sum(map(self._received_by, running))

    def remove(self, node: int, how: str) -> None:
        """Kills or stops a node for good."""
        self.absent.add(node)
        self.halt([node], how)
        self._note("down", node, "stop")

    def halt(self, nodes: list[int], how: str) -> None:
        self._received_before_exits += sum(map(self._received_by, nodes))
        super().halt(nodes, how)

    def begin(self, name: str, nodes: list[int], seconds: float) -> None:
        if name != _HOLD["name"]:
            return super().begin(name, nodes, seconds)
        self._meeting.wait()
        self._meeting.wait()

    def end(self, name: str, nodes: list[int]) -> str | None:
        return "the test ended it" if name == _HOLD["name"] else super().end(name, nodes)

    def _meet(self) -> None:
        try:
            self._meeting.wait(_LIMIT_S)
        except threading.BrokenBarrierError:
            raise AssertionError("ottla chaos has ended or is stuck, see its output") from None

    def _received_by(self, node: int) -> float:
        page = http.get(self._rig.http(node), "/metrics", 30)[1]
        return float(re.search(rf"^{_RECEIVED} (\S+)", page, re.MULTILINE)[1])

    def _note(self, name: str, node: int, phase: str) -> None:
        (self._in_effect.add if phase == "start" else self._in_effect.discard)((name, node))
        super()._note(name, node, phase)
