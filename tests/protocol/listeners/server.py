"""A node that is configured with exactly the given settings, unlike those of the cluster fixtures."""

import re
import signal
from collections.abc import Callable
from pathlib import Path

from harness.process import Process
from harness.waiting import until


class Server:
    """`settings` are separated by whitespace; upper-case ones are environment variables, the others go in a file."""

    def __init__(self, binary: Path, data: Path, settings: str, log: Path) -> None:
        self.data, self._log = data, log
        command = [binary, "server"]
        if lines := [line for line in settings.split() if line[0].islower()]:
            file = log.with_suffix(".properties")
            file.write_text("\n".join(lines))
            command += ["--config", file]
        env = dict(line.split("=", 1) for line in settings.split() if line[0].isupper())
        self._process = Process.spawn(command, log, {**env, "KAFKA_LOG_DIRS": str(data)})

    @property
    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def wait_for(self, pattern: str) -> "Server":
        """Waits for a log line, and fails if the process exits."""
        until(f"{pattern} in {self._log}", 60, lambda: re.search(pattern, self.log) or not self._process.alive)
        assert self._process.alive, self.log
        return self

    def ready(self) -> "Server":
        return self.wait_for(" ready nodes=")

    def refusal(self, code: int = 2) -> str:
        """Waits for the exit with this code, and returns the log."""
        assert self._process.wait(30) == code, self.log
        return self.log

    def stop(self, number: signal.Signals = signal.SIGTERM) -> int | None:
        self._process.signal(number)
        return self._process.wait(20)


Start = Callable[[str, str], Server]
