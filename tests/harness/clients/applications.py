"""Starts the example applications, and fails a wait as soon as one of them exits."""

import hashlib
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TypeVar

from harness.kafka import QUICK_JVM, kafka_home
from harness.local import cache_directory
from harness.process import Process
from harness.waiting import until

T = TypeVar("T")
EXAMPLES = Path(__file__).parents[2] / "examples"
#: Timeout for each wait. It allows for JVM startup on a busy machine.
LIMIT_S = 240


def install(example: str) -> Path:
    """Returns a directory with the packages of the example's requirements.txt, installed on first use."""
    requirements = EXAMPLES / example / "requirements.txt"
    key = hashlib.sha256(requirements.read_bytes() + sys.version.encode()).hexdigest()[:16]
    directory = cache_directory() / f"{example}-{key}"
    if not directory.exists():
        with tempfile.TemporaryDirectory(dir=cache_directory()) as unfinished:
            command = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]
            subprocess.run([*command, "--target", unfinished, "--requirement", requirements], check=True)
            if not directory.exists():  # A concurrent run may have installed the packages.
                Path(unfinished).rename(directory)
    return directory


class Applications:
    """The processes of one test, by name. Their configs and logs are in `workspace`."""

    def __init__(self, workspace: Path) -> None:
        self.workspace = workspace
        self._running: dict[str, Process] = {}

    def configure(self, name: str, example: str | None, overrides: Mapping[str, object]) -> Path:
        """Writes a properties file: the example's, if there is one, followed by the overrides."""
        path = self.workspace / f"{name}.properties"
        base = (EXAMPLES / example).read_text() if example else ""
        path.write_text(base + "".join(f"{key}={value}\n" for key, value in overrides.items()))
        return path

    def start(self, name: str, *command: str | Path, **environment: str) -> None:
        """Starts a program with additional environment variables."""
        self._running[name] = Process.spawn(command, self.workspace / f"{name}.log", os.environ | environment)

    def start_script(self, name: str, script: str, *arguments: str | Path) -> None:
        """Starts a script in `$KAFKA_HOME/bin` with a small JVM."""
        jvm = QUICK_JVM | {"KAFKA_HEAP_OPTS": "-Xmx384M", "KAFKA_OPTS": f"-Djava.io.tmpdir={self.workspace}"}
        self.start(name, kafka_home() / "bin" / script, *arguments, **jvm)

    def join(self, name: str) -> int | None:
        """Waits until a program exits, and returns its exit code."""
        code = self._running[name].wait(LIMIT_S)
        del self._running[name]
        return code

    def send_signal(self, name: str, number: signal.Signals) -> None:
        """Signals a program without waiting."""
        self._running[name].signal(number)

    def stop(self, name: str, how: signal.Signals = signal.SIGTERM) -> None:
        """Signals a program and waits until it exits."""
        self._running[name].signal(how)
        self.join(name)

    def log(self, name: str) -> str:
        """Returns a program's output so far."""
        return (self.workspace / f"{name}.log").read_text(errors="replace")

    def until(self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a truthy result of `condition` while all started programs keep running."""

        def check() -> T | None:
            for name, process in self._running.items():
                assert process.alive, f"{name} exited during the wait for {what}:\n{self.log(name)[-4000:]}"
            return condition()

        print(f"waiting for {what}")
        return until(what, LIMIT_S, check, poll_s=0.5)

    def close(self) -> None:
        """Kills the programs that still run."""
        for name in list(self._running):
            self.stop(name, signal.SIGKILL)
