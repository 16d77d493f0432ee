"""A helper process that serves one request at a time, as JSON lines on stdin and stdout.

It runs clients that cannot be loaded into pytest: Java, and a second version of a Python package.
"""

import json
import os
import select
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any


class HelperTimeout(AssertionError):
    """The helper process did not respond in time."""


class Program:
    """A helper process, started on the first request and restarted after a timeout or exit."""

    def __init__(self, command: Sequence[str | Path], environment: Mapping[str, str] | None = None) -> None:
        self._command = [str(part) for part in command]
        self._environment = {**os.environ, **(environment or {})}
        self._process: subprocess.Popen[bytes] | None = None
        self._received = b""

    def call(self, request: Mapping[str, object], limit_s: float) -> dict[str, Any]:
        """Sends a request and returns the response. Kills the process on a timeout."""
        process = self._running()
        assert process.stdin is not None
        process.stdin.write(json.dumps(request).encode() + b"\n")
        process.stdin.flush()
        line = self._line(process, limit_s)
        response: dict[str, Any] = json.loads(line)
        return response

    def check(self, name: str, limit_s: float = 90) -> None:
        """Runs the named check in the helper process. Raises AssertionError with its stack trace on failure."""
        response = self.call({"check": name}, limit_s)
        if response["error"] is not None:
            raise AssertionError(response["error"])

    def close(self) -> None:
        """Kills the helper process."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def _running(self) -> subprocess.Popen[bytes]:
        if self._process is None or self._process.poll() is not None:
            self._received = b""
            self._process = subprocess.Popen(
                self._command, env=self._environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE
            )
        return self._process

    def _line(self, process: subprocess.Popen[bytes], limit_s: float) -> bytes:
        assert process.stdout is not None
        while b"\n" not in self._received:
            readable, _, _ = select.select([process.stdout], [], [], limit_s)
            if not readable:
                self.close()
                raise HelperTimeout(f"no response within {limit_s:.0f} s")
            part = os.read(process.stdout.fileno(), 1 << 20)
            if not part:
                self.close()
                raise AssertionError(f"{self._command[0]} exited without a response")
            self._received += part
        line, _, self._received = self._received.partition(b"\n")
        return line


def python_program(module: str, bootstrap: str, packages: Path | None) -> Program:
    """Creates a helper process that runs `module`, with `packages` first on its import path."""
    path = os.environ.get("PYTHONPATH", "")
    environment = {"PYTHONPATH": f"{packages}{os.pathsep}{path}"} if packages else {}
    return Program([sys.executable, "-m", module, bootstrap], environment)
