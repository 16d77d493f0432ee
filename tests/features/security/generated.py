"""Helpers for clusters that are secured with the output of `ottla dev-credentials`."""

import json
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from harness.credentials import LISTENER, Credentials, plain_users
from harness.process import Process


@dataclass(frozen=True)
class Cli:
    """Runs `ottla` client commands with a client properties file."""

    binary: Path
    bootstrap: str
    config: Path

    def run(self, line: str, stdin: str = "", code: int = 0) -> str:
        """Checks the exit code. Returns standard output, followed by standard error if `code` is not 0."""
        done = subprocess.run(
            [self.binary, *line.split(), "--command-config", self.config], env={"OTTLA_BOOTSTRAP": self.bootstrap},
            input=stdin, capture_output=True, text=True, timeout=90, check=False,
        )
        assert done.returncode == code, done
        return done.stdout + (done.stderr if code else "")

    def json(self, line: str) -> Any:
        """Returns the command's JSON output."""
        return json.loads(self.run(f"{line} -o json"))

    def using(self, settings: Mapping[str, object]) -> "Cli":
        """Returns a copy whose properties file also has `settings`."""
        with tempfile.NamedTemporaryFile("w", dir=self.config.parent, delete=False) as file:
            file.write(self.config.read_text() + "".join(f"{key}={value}\n" for key, value in settings.items()))
        return replace(self, config=Path(file.name))

    def login(self, user: str, password: str = "", mechanism: str = "PLAIN") -> "Cli":
        """Returns a copy that logs in as another user, with librdkafka's keys."""
        secret = password or f"{user}-secret"
        return self.using(
            {"sasl.jaas.config": "", "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": secret}
        )


def settings(credentials: Credentials, protocol: str = "SASL_SSL", mechanism: str = "SCRAM-SHA-512") -> dict[str, str]:
    """Returns server properties with one protocol on both listeners, the PLAIN user alice, and plain HTTP."""
    server = credentials.server()
    scram = "listener.name.{}.scram-sha-512.sasl.jaas.config"
    return server | plain_users(LISTENER, "node", "alice") | plain_users("CONTROLLER", "node", "alice") | {
        "listener.security.protocol.map": f"{LISTENER}:{protocol},CONTROLLER:{protocol}",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": mechanism, "sasl.mechanism.controller.protocol": mechanism,
        scram.format("controller"): server[scram.format(LISTENER.lower())],
        "listener.name.controller.ssl.client.auth": "requested",
        "listener.name.plaintext.ssl.client.auth": "requested",
        "ottla.http.security.listener.name": "", "transaction.state.log.num.partitions": "3",
        "offsets.topic.num.partitions": "3", "group.initial.rebalance.delay.ms": "0",
    }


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
