"""Runs commands of the `ottla` binary. `Cluster.cli` connects them to a cluster."""

import json
import os
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from harness.names import unique


@dataclass(frozen=True)
class CommandResult:
    """The exit code and output of a finished command."""

    arguments: Sequence[str]
    code: int
    out: str
    err: str

    def __str__(self) -> str:
        return f"{' '.join(self.arguments)}: exit {self.code}\n{self.err[-2000:]}{self.out[:2000]}"

    @property
    def all(self) -> str:
        """Standard output, followed by standard error."""
        return self.out + self.err

    @property
    def json(self) -> Any:
        """Parses standard output as one JSON document."""
        try:
            return json.loads(self.out)
        except ValueError as error:
            raise AssertionError(f"not JSON: {error}\n{self}") from error

    @property
    def rows(self) -> list[dict[str, str]]:
        """Parses standard output as one table."""
        return table(self.out)


def table(text: str) -> list[dict[str, str]]:
    """Parses a table whose columns are separated by at least two spaces in every line."""
    lines = text.rstrip("\n").split("\n")
    width = max(map(len, lines))
    padded = [line.ljust(width) for line in lines]
    blank = [all(line[i] == " " for line in padded) for i in range(width)]
    starts = [i for i in range(width) if not blank[i] and (i == 0 or (blank[i - 1] and (i == 1 or blank[i - 2])))]
    cells = [[line[a:b].strip() for a, b in zip(starts, [*starts[1:], width], strict=True)] for line in padded]
    return [dict(zip(cells[0], row, strict=True)) for row in cells[1:]]


@dataclass(frozen=True)
class Cli:
    """Runs commands. `line` is split at whitespace, and each of the further `arguments` is passed as it is."""

    binary: Path
    #: Empty for commands that need no cluster.
    bootstrap: str = ""
    #: A client properties file.
    config: Path | None = None
    #: Additional environment variables.
    env: Mapping[str, str] = field(default_factory=dict)
    #: The time that one command may take.
    limit_s: float = 120

    def run(self, line: str = "", *arguments: object, code: int = 0, stdin: str | bytes = "") -> CommandResult:
        """Runs a command and asserts its exit code."""
        done = self.attempt(line, *arguments, stdin=stdin)
        assert done.code == code, f"expected exit {code}: {done}"
        return done

    def attempt(self, line: str, *arguments: object, stdin: str | bytes = "") -> CommandResult:
        """Runs a command without checking its exit code."""
        command = self.command(line, *arguments)
        data = stdin.encode() if isinstance(stdin, str) else stdin
        done = subprocess.run(command, input=data, capture_output=True, timeout=self.limit_s, env=self.environment())
        return CommandResult(command, done.returncode, done.stdout.decode(), done.stderr.decode())

    def json(self, line: str, *arguments: object, code: int = 0, stdin: str | bytes = "") -> Any:
        """Runs a command with `-o json`, asserts its exit code and parses its output."""
        return self.run(line, *arguments, "-o", "json", code=code, stdin=stdin).json

    def start(self, line: str, *arguments: object, **options: Any) -> subprocess.Popen:
        """Starts a command, by default with its output in a pipe. `options` go to `Popen`. The caller must stop it."""
        defaults = dict(stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=self.environment())
        return subprocess.Popen(self.command(line, *arguments), **defaults | options)

    def command(self, line: str, *arguments: object) -> list[str]:
        """Returns the words of a command, which needs `environment`."""
        config = ["--command-config", str(self.config)] if self.config else []
        return [str(self.binary), *line.split(), *map(str, arguments), *config]

    def environment(self) -> dict[str, str]:
        """Returns the environment of a command."""
        bootstrap = {"OTTLA_BOOTSTRAP": self.bootstrap} if self.bootstrap else {}
        return {**os.environ, **bootstrap, **self.env}

    def with_config(self, config: Path) -> "Cli":
        """Returns a copy that uses this client properties file."""
        return replace(self, config=config)

    def with_limit(self, limit_s: float) -> "Cli":
        """Returns a copy whose commands may take `limit_s`."""
        return replace(self, limit_s=limit_s)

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

    def topic(self, prefix: str, partitions: int = 3, **config: object) -> str:
        """Creates a topic with three replicas and returns its name."""
        name = unique(prefix)
        pairs = [part for key, value in config.items() for part in ("--config", f"{key.replace('_', '.')}={value}")]
        self.run("topic create", name, "-p", partitions, "-r", 3, *pairs)
        return name

    def fill(self, topic: str, count: int, *arguments: object) -> list[str]:
        """Writes lines to a topic."""
        lines = [f"line {n}" for n in range(count)]
        self.run("produce", topic, *arguments, stdin="".join(f"{line}\n" for line in lines))
        return lines

    def lines(self, topic: str, *arguments: object) -> list[str]:
        """Returns the values of all records in a topic."""
        return self.run("consume", topic, "--from-beginning", "--until-end", *arguments).out.splitlines()
