"""Base class for clusters of local processes: directories, signals and /proc statistics."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness.cluster import READY_LIMIT_S, STOP_LIMIT_S, Cluster
from harness.process import Process
from harness.waiting import LimitExceeded, until


def cache_directory() -> Path:
    """Returns the directory for test files, which is outside the repository."""
    root = Path(os.environ.get("OTTLA_TESTS_CACHE", Path.home() / ".cache/ottla-tests"))
    root.mkdir(parents=True, exist_ok=True)
    return root


def run_directory(name: str) -> Path:
    """Creates a directory for one run in the cache directory. /tmp may be a tmpfs, where fsync costs nothing."""
    root = cache_directory() / "runs"
    root.mkdir(parents=True, exist_ok=True)
    return Path(tempfile.mkdtemp(prefix=f"{name}-", dir=root))


class LocalCluster(Cluster):
    """A cluster whose nodes are local processes."""

    #: Exit codes that indicate a graceful shutdown.
    clean_exits: tuple[int, ...] = (0,)
    #: Deletes the cluster's directory after a successful test.
    remove: Callable[[Path], object] = staticmethod(partial(shutil.rmtree, ignore_errors=True))

    def __init__(self, root: Path) -> None:
        self.directory = root
        self._processes: dict[int, Process] = {}

    def is_serving(self, node: int) -> bool:
        """Returns whether the node is ready to serve requests."""
        raise NotImplementedError

    def log_path(self, node: int) -> Path:
        """Returns the file that receives the node's stdout and stderr."""
        return self.directory / f"node-{node}.log"

    def log(self, node: int) -> str:
        """Returns the node's output so far."""
        return self.log_path(node).read_text(errors="replace")

    def logs(self) -> str:
        """Returns the output of all nodes."""
        return "".join(map(self.log, self.node_ids))

    def wait_logged(self, node: int, text: str, limit_s: float) -> None:
        """Waits until the node's output contains `text`."""
        until(f"node {node} logs {text!r}", limit_s, lambda: text in self.log(node))

    def config_path(self, node: int) -> Path:
        """Returns the node's properties file."""
        return self.directory / f"node-{node}.properties"

    def data_dir(self, node: int) -> Path:
        """Returns the node's log directory (`log.dirs`)."""
        return self.directory / f"data-{node}"

    def log_dirs(self, node: int) -> list[Path]:
        """Returns all log directories that the node's properties file names."""
        lines = self.config_path(node).read_text().splitlines()
        values = [line.removeprefix("log.dirs=") for line in lines if line.startswith("log.dirs=")]
        return [Path(path) for path in values[-1].split(",")]

    def process(self, node: int) -> Process:
        """Returns the process of a started node."""
        return self._processes[node]

    def is_running(self, node: int) -> bool:
        return node in self._processes and self._processes[node].alive

    def pause(self, node: int) -> None:
        self._processes[node].signal(signal.SIGSTOP)

    def resume(self, node: int) -> None:
        self._processes[node].signal(signal.SIGCONT)

    def is_paused(self, node: int) -> bool:
        return self._processes[node].state == "T"

    def has_paused_every_thread(self, node: int) -> bool:
        """Returns whether a paused node can no longer change its files."""
        return self._processes[node].is_stopped

    def wait_for_exit(self, node: int, limit_s: float) -> int | None:
        """Waits for the node to exit and returns its exit code."""
        code = self._processes[node].wait(limit_s)
        del self._processes[node]
        return code

    def kill(self, *nodes: int) -> float:
        times = [self._processes[node].signal(signal.SIGKILL) for node in nodes]
        for node in nodes:
            self._processes.pop(node).wait(10)
        return times[0]

    def stop(self, node: int, limit_s: float = STOP_LIMIT_S) -> None:
        self._processes[node].signal(signal.SIGTERM)
        code = self.wait_for_exit(node, limit_s)
        if code is not None and code not in self.clean_exits:
            raise RuntimeError(f"node {node} exited with code {code} after SIGTERM")

    def wait_ready(self, node: int, limit_s: float = READY_LIMIT_S) -> None:
        def ready() -> bool:
            if not self._processes[node].alive:
                raise LimitExceeded(f"node {node} exited during startup: see {self.log_path(node)}")
            return self.is_serving(node)

        until(f"node {node} of {self.name} ready", limit_s, ready)

    def rss_bytes(self, node: int) -> int:
        return self._processes[node].rss_bytes()

    def cpu_seconds(self) -> float:
        return sum(process.cpu_seconds() for process in self._processes.values() if process.alive)

    def log_tail(self, node: int, lines: int) -> str:
        path = self.log_path(node)
        return "\n".join(path.read_text(errors="replace").splitlines()[-lines:]) if path.exists() else "(no log)"

    def close(self, failed: bool) -> None:
        # A graceful shutdown of all nodes takes a second or more. Tests of shutdowns call `stop`.
        for process in self._processes.values():
            process.signal(signal.SIGKILL)
        for process in self._processes.values():
            process.wait(STOP_LIMIT_S)
        self._processes.clear()
        if failed:
            print(f"---- logs and data kept in {self.directory}", file=sys.stderr)
        else:
            self.remove(self.directory)


def remove_behind(*roots: Path) -> None:
    """Deletes directories in a detached process, because thousands of them can take longer than the test."""
    subprocess.Popen(["rm", "-rf", *map(str, roots)], start_new_session=True)
