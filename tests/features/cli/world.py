"""Helpers for running `ottla` commands against a test cluster."""

import json
import os
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from harness.assertions import contains
from harness.cluster import Cluster
from harness.names import unique

LIMIT_S = 40.0


@dataclass(frozen=True)
class CommandResult:
    """The exit code and output of a finished command."""

    arguments: tuple[str, ...]
    code: int
    out: str
    err: str

    def __str__(self) -> str:
        return f"ottla {' '.join(self.arguments)}: exit {self.code}\n{self.err[-2000:]}{self.out[:2000]}"

    @property
    def json(self) -> object:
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


@dataclass
class World:
    """A cluster and the `ottla` binary to run against it."""

    cluster: Cluster
    binary: Path
    #: Whether the cluster is Apache Kafka.
    is_kafka: bool
    served: set[str] = field(default_factory=set)

    def run(
        self, *arguments: object, exit: int = 0, stdin: str | bytes | None = None, limit_s: float = LIMIT_S
    ) -> CommandResult:
        """Runs a command and asserts its exit code."""
        done = self.attempt(*arguments, stdin=stdin, limit_s=limit_s)
        if done.code != exit:
            raise AssertionError(f"expected exit {exit}: {done}")
        return done

    def attempt(self, *arguments: object, stdin: str | bytes | None = None, limit_s: float = LIMIT_S) -> CommandResult:
        """Runs a command without checking its exit code."""
        command = [str(self.binary), *map(str, arguments)]
        data = stdin.encode() if isinstance(stdin, str) else stdin
        ended = subprocess.run(
            command, input=data or b"", capture_output=True, timeout=limit_s, env=self.environment(), check=False
        )
        return CommandResult(tuple(map(str, arguments)), ended.returncode, ended.stdout.decode(), ended.stderr.decode())

    def start(self, *arguments: object, stdin: int | None = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        """Starts a command in the background, with standard error redirected to a file. The test must stop it."""
        command = [str(self.binary), *map(str, arguments)]
        err = tempfile.TemporaryFile()
        started = subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=err, env=self.environment())
        started.err = err  # type: ignore[attr-defined]
        return started

    def environment(self) -> dict[str, str]:
        """Returns the environment with OTTLA_BOOTSTRAP set to this cluster."""
        return {**os.environ, "OTTLA_BOOTSTRAP": self.cluster.bootstrap}

    def json(self, *arguments: object, **options: object) -> object:
        """Runs a command with `-o json` and parses its output."""
        return self.run(*arguments, "-o", "json", **options).json  # type: ignore[arg-type]

    def serves(self, *apis: str) -> bool:
        """Returns whether the brokers support all of these APIs."""
        if not self.served:
            for broker in self.json("cluster", "api-versions"):  # type: ignore[attr-defined]
                self.served |= {api["name"] for api in broker["apis"]}
        return set(apis) <= self.served

    def not_served(self, api: str, *arguments: object) -> bool:
        """Returns whether the brokers lack `api`, and if so asserts that the command reports it."""
        if self.serves(api):
            return False
        done = self.run(*arguments, exit=1)
        contains(done.err, [f"does not serve {api}"], str(done))
        print(f"     {api} IS NOT SERVED by {self.cluster.name}: the command says so", flush=True)
        return True

    def topic(self, prefix: str, partitions: int = 3, **config: object) -> str:
        """Creates a topic with three replicas and returns its name."""
        name = unique(prefix)
        pairs = [part for key, value in config.items() for part in ("--config", f"{key.replace('_', '.')}={value}")]
        self.run("topic", "create", name, "-p", partitions, "-r", 3, *pairs)
        return name

    def fill(self, topic: str, count: int, *arguments: object) -> list[str]:
        """Writes lines to a topic."""
        lines = [f"line {n}" for n in range(count)]
        self.run("produce", topic, *arguments, stdin="".join(f"{line}\n" for line in lines))
        return lines

    def lines(self, topic: str, *arguments: object) -> list[str]:
        """Returns the values of all records in a topic."""
        return self.run("consume", topic, "--from-beginning", "--until-end", *arguments).out.splitlines()
