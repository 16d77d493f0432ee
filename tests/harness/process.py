"""Controls a process through a pidfd.

With a pidfd, a signal cannot reach another process that reused the pid, and the exit can be awaited even if the
process is not a child.
"""

import contextlib
import os
import select
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from harness.waiting import LimitExceeded


class Process:
    """A handle to a running or exited process."""

    def __init__(self, pid: int, child: subprocess.Popen[bytes] | None = None) -> None:
        self.pid = pid
        self._child = child
        self._pidfd = os.pidfd_open(pid)

    @classmethod
    def spawn(cls, command: Sequence[str | Path], log: Path, env: Mapping[str, str] | None = None) -> "Process":
        """Starts `command` with its output appended to `log`."""
        with log.open("ab") as output:
            child = subprocess.Popen(
                [str(part) for part in command], stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=env
            )
        return cls(child.pid, child)

    @property
    def alive(self) -> bool:
        """Whether the process is still running."""
        return not self._ended_within(0)

    def signal(self, number: signal.Signals) -> float:
        """Sends a signal and returns the monotonic time just before it was sent."""
        now = time.monotonic()
        with contextlib.suppress(ProcessLookupError):
            signal.pidfd_send_signal(self._pidfd, number)
        return now

    def wait(self, limit_s: float) -> int | None:
        """Waits for the process to exit. Returns the exit code, or None if the process is not a child."""
        if not self._ended_within(limit_s):
            raise LimitExceeded(f"process {self.pid} did not exit within {limit_s:.0f} s")
        return self._child.wait() if self._child else None

    @property
    def is_stopped(self) -> bool:
        """Whether every thread has stopped. One that is in a system call completes it first."""
        states = set()
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                states.add((thread / "stat").read_text().rpartition(")")[2].split()[0])
        return states == {"T"}

    @property
    def state(self) -> str:
        """The process state as in `ps`: R (running), S (sleeping), T (stopped)."""
        return self._stat()[0]

    def rss_bytes(self) -> int:
        """Returns the resident memory of the process."""
        return self._status_bytes("VmRSS:")

    def anonymous_bytes(self) -> int:
        """Returns the resident memory without the pages of files."""
        return self._status_bytes("RssAnon:")

    def _status_bytes(self, label: str) -> int:
        for line in Path(f"/proc/{self.pid}/status").read_text().splitlines():
            if line.startswith(label):
                return int(line.split()[1]) * 1024
        return 0

    def cpu_seconds(self) -> float:
        """Returns the user plus system CPU time used so far."""
        fields = self._stat()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def _stat(self) -> list[str]:
        return Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()

    def _ended_within(self, limit_s: float) -> bool:
        poller = select.poll()
        poller.register(self._pidfd, select.POLLIN)
        return bool(poller.poll(max(0.0, limit_s) * 1000))


def run_to_end(command: Sequence[str | Path], env: Mapping[str, str] | None = None) -> int:
    """Runs a program that starts processes of its own, and returns its exit code.

    If the wait is interrupted, the program gets SIGTERM and 30 s to clean up. Whatever remains of its process group is
    killed in any case.
    """
    child = subprocess.Popen(command, stdin=subprocess.DEVNULL, env=env, process_group=0)
    try:
        return child.wait()
    finally:
        child.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(30)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        child.wait()


@contextmanager
def spawned(command: list[str | Path], log: Path) -> Iterator[None]:
    """Runs a process for the duration of the block, and prints the end of its output."""
    process = Process.spawn(command, log)
    try:
        yield
    finally:
        process.signal(signal.SIGKILL)
        process.wait(10)
        print(log.read_text()[-3000:])
