"""Helpers for clusters that are secured with the output of `ottla dev-credentials`."""

import json
import subprocess
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any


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
