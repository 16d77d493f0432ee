"""Three Kafka-compatible brokers for a test, which can inject faults and ask what its clients lost.

This is a client of `ottla chaos --serve`. With pytest, use the fixture `ottla`.
"""

from __future__ import annotations

import http.client
import importlib.metadata
import json
import os
import signal
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

__all__ = ["Cluster", "OttlaError", "Verdict", "find_binary"]

_STOP_TIMEOUT_S = 30


class OttlaError(Exception):
    """The cluster did not start, has ended, or has refused a request."""


@dataclass(frozen=True, repr=False)
class Verdict:
    """The judgement of a run. It is true only if the run passed, so `assert cluster.verdict()` is enough."""

    #: "passed", "failed", or "no_verdict" if the run proves nothing, for example because it had no fault.
    status: str
    #: The text that `ottla chaos` prints at its end.
    summary: str
    #: The document of `ottla chaos -o json`, with keys such as "findings", "properties" and "faults".
    details: dict[str, Any]

    @property
    def caveats(self) -> list[str]:
        """A line for each property that was not checked or does not hold, and for each warning."""
        lines = [
            f"{found['status'].replace('_', ' ')}: {found['claim']} ({found['remark']})"
            for found in self.details["properties"]
            if found["status"] in ("not_checked", "allowed", "warning")
        ]
        warnings = [finding for finding in self.details["findings"] if finding["severity"] == "warning"]
        return lines + [f"warning ({finding['kind']}): {finding['description']}" for finding in warnings]

    def __bool__(self) -> bool:
        return self.status == "passed"

    def __repr__(self) -> str:
        failures = [finding["description"] for finding in self.details["findings"] if finding["severity"] == "failure"]
        reasons = [] if self else failures + self.details["gaps"]
        return f"<Verdict {': '.join([self.status, *reasons[:1]])}>"


def find_binary() -> Path:
    """Returns the path in `OTTLA_BINARY`, or else that of the binary which was installed with this package."""
    if override := os.environ.get("OTTLA_BINARY"):
        return Path(override)
    recorded = [Path(file.locate()) for file in importlib.metadata.files("ottla") or [] if file.name == "ottla"]
    # `pip install --target` moves the binary after it has recorded its path.
    for path in [*recorded, Path(__file__).parents[1] / "bin/ottla"]:
        if path.is_file():
            return path.resolve()
    raise OttlaError("the ottla binary is missing: install the wheel again, or set OTTLA_BINARY")


class Cluster:
    """Three brokers on free loopback ports, behind a proxy that records what clients write and read.

    `options` are those of `ottla chaos`, as in `Cluster("--topic", "orders:6")`. The constructor returns when the
    brokers are ready. Use a `with` statement or `close`; the brokers also end when this process does.
    The constructor and the requests raise `OttlaError`.

    The nodes' logs and data are in a new folder of `directory`, or else of the system's temporary directory. That
    folder is removed at the end, unless the run has a verdict other than "passed".
    """

    #: The value for a client's `bootstrap.servers`.
    bootstrap_servers: str
    #: The variables that `ottla chaos` gives to an application, such as `SCHEMA_REGISTRY_URL`.
    environment: dict[str, str]
    #: What `verdict` has returned, or `None` if it was not called.
    last_verdict: Verdict | None

    def __init__(self, *options: str | os.PathLike[str], directory: str | os.PathLike[str] | None = None) -> None:
        command = [find_binary(), "chaos", "--serve", *options]
        self.last_verdict = None
        self._log = tempfile.TemporaryFile("a+", errors="replace")
        # The process ends when its standard input closes.
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            env={**os.environ, "TMPDIR": os.path.abspath(directory)} if directory else None,
        )
        try:
            ready = self._read_ready_line()
        except BaseException:
            self.close()
            raise
        self._address = urlsplit(ready["url"]).netloc
        self._token = ready["token"]
        self.bootstrap_servers = ready["bootstrap_servers"]
        self.environment = ready["environment"]

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def inject(self, faults: str) -> None:
        """Starts one line of a scenario, such as "freeze controller for 5s", and returns once it is in effect."""
        self._post("/faults", faults)

    def kill_leader(self, topic: str, partition: int = 0) -> None:
        """Sends SIGKILL to the partition's leader, which stays down until `heal` or `verdict`."""
        self.inject(f"kill leader:{topic}:{partition} for 1h")

    def heal(self) -> None:
        """Ends all faults, and returns once the cluster has recovered."""
        self._post("/heal")

    def verdict(self) -> Verdict:
        """Ends the faults, judges the run, prints the summary and stops the brokers. Close your clients first."""
        if self.last_verdict is None:
            details = self._post("/verdict")
            self.last_verdict = Verdict(details["verdict"], details["summary"], details)
            print(self.last_verdict.summary)
            if details["directory"]:
                print(f"logs and data: {details['directory']}")
        return self.last_verdict

    def close(self) -> None:
        """Stops the brokers without judging the run."""
        if self._log.closed:
            return
        if self.last_verdict is None:
            # A forked child may keep the standard input open. Two signals end the run without its checks too.
            self._process.send_signal(signal.SIGINT)
            self._process.send_signal(signal.SIGTERM)
        try:
            self._process.communicate(timeout=_STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.communicate()
        self._log.close()

    def _read_ready_line(self) -> dict[str, Any]:
        assert self._process.stdin and self._process.stdout
        line = self._process.stdout.readline()
        if b'"bootstrap_servers"' not in line:
            self._process.stdin.close()
            self._process.stdin = None
            output = (line + self._process.stdout.read()).decode(errors="replace")
            raise OttlaError(f"the cluster did not start:\n{self._read_log()}{output}")
        ready: dict[str, Any] = json.loads(line)
        return ready

    def _post(self, path: str, body: str = "") -> dict[str, Any]:
        if self.last_verdict is not None or self._log.closed:
            raise OttlaError("the cluster has ended, because verdict() or close() was called")
        # Unlike urllib, http.client does not send the request and its token to the host in `http_proxy`.
        connection = http.client.HTTPConnection(self._address)
        try:
            connection.request("POST", path, body.encode(), {"Authorization": f"Bearer {self._token}"})
            response = connection.getresponse()
            document: dict[str, Any] = json.load(response)
        except (OSError, http.client.HTTPException) as error:
            raise OttlaError(f"the cluster has ended:\n{self._read_log()}") from error
        finally:
            connection.close()
        if response.status != http.client.OK:
            raise OttlaError(document["error"])
        return document

    def _read_log(self) -> str:
        self._log.seek(0)
        return self._log.read()
