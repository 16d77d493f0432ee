"""What a case is given: the cluster, and the command line as a script uses it."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from harness.cluster import Cluster

LIMIT_S = 40.0


@dataclass(frozen=True)
class Done:
    """A command that has ended."""

    arguments: tuple[str, ...]
    code: int
    out: str
    err: str

    def __str__(self) -> str:
        return f"ottla {' '.join(self.arguments)}: exit {self.code}\n{self.err[-2000:]}{self.out[:2000]}"

    @property
    def json(self) -> object:
        """Standard output, which must be one JSON document."""
        try:
            return json.loads(self.out)
        except ValueError as error:
            raise AssertionError(f"not JSON: {error}\n{self}") from error

    @property
    def rows(self) -> list[dict[str, str]]:
        """Standard output, which must be one table."""
        return table(self.out)


def table(text: str) -> list[dict[str, str]]:
    """The rows of a table: columns begin where at least two blanks are above and below each other."""
    lines = text.rstrip("\n").split("\n")
    width = max(map(len, lines))
    padded = [line.ljust(width) for line in lines]
    blank = [all(line[i] == " " for line in padded) for i in range(width)]
    starts = [i for i in range(width) if not blank[i] and (i == 0 or (blank[i - 1] and (i == 1 or blank[i - 2])))]
    cells = [[line[a:b].strip() for a, b in zip(starts, [*starts[1:], width], strict=True)] for line in padded]
    return [dict(zip(cells[0], row, strict=True)) for row in cells[1:]]


@dataclass
class World:
    """What a case runs against."""

    cluster: Cluster
    binary: Path
    #: Whether the cluster is Apache Kafka.
    is_kafka: bool
    served: set[str] = field(default_factory=set)

    def run(
        self, *arguments: object, exit: int = 0, stdin: str | bytes | None = None, limit_s: float = LIMIT_S
    ) -> Done:
        """Runs one command, which must end with this code."""
        done = self.attempt(*arguments, stdin=stdin, limit_s=limit_s)
        if done.code != exit:
            raise AssertionError(f"expected exit {exit}: {done}")
        return done

    def attempt(self, *arguments: object, stdin: str | bytes | None = None, limit_s: float = LIMIT_S) -> Done:
        """Runs one command, however it ends."""
        command = [str(self.binary), *map(str, arguments)]
        data = stdin.encode() if isinstance(stdin, str) else stdin
        ended = subprocess.run(
            command, input=data or b"", capture_output=True, timeout=limit_s, env=self.environment(), check=False
        )
        return Done(tuple(map(str, arguments)), ended.returncode, ended.stdout.decode(), ended.stderr.decode())

    def start(self, *arguments: object, stdin: int | None = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
        """Starts one command that the case ends; standard error is kept in a file."""
        command = [str(self.binary), *map(str, arguments)]
        err = tempfile.TemporaryFile()
        started = subprocess.Popen(command, stdin=stdin, stdout=subprocess.PIPE, stderr=err, env=self.environment())
        started.err = err  # type: ignore[attr-defined]
        return started

    def environment(self) -> dict[str, str]:
        """Every command finds the cluster by its environment."""
        return {**os.environ, "OTTLA_BOOTSTRAP": self.cluster.bootstrap}

    def json(self, *arguments: object, **how: object) -> object:
        """What a command answers in JSON."""
        return self.run(*arguments, "-o", "json", **how).json  # type: ignore[arg-type]

    def serves(self, *apis: str) -> bool:
        """Whether the brokers serve these requests."""
        if not self.served:
            for broker in self.json("cluster", "api-versions"):  # type: ignore[attr-defined]
                self.served |= {api["name"] for api in broker["apis"]}
        return set(apis) <= self.served

    def not_served(self, api: str, *arguments: object) -> bool:
        """Where the brokers lack a request: whether the command says so. False where they have it."""
        if self.serves(api):
            return False
        done = self.run(*arguments, exit=1)
        contains(done.err, [f"does not serve {api}"], str(done))
        print(f"     {api} IS NOT SERVED by {self.cluster.name}: the command says so", flush=True)
        return True

    def topic(self, prefix: str, partitions: int = 3, **config: object) -> str:
        """A new topic with three replicas."""
        name = fresh(prefix)
        pairs = [part for key, value in config.items() for part in ("--config", f"{key.replace('_', '.')}={value}")]
        self.run("topic", "create", name, "-p", partitions, "-r", 3, *pairs)
        return name

    def fill(self, topic: str, count: int, *arguments: object) -> list[str]:
        """Writes lines to a topic."""
        lines = [f"line {n}" for n in range(count)]
        self.run("produce", topic, *arguments, stdin="".join(f"{line}\n" for line in lines))
        return lines

    def lines(self, topic: str, *arguments: object) -> list[str]:
        """All that is in a topic now."""
        return self.run("consume", topic, "--from-beginning", "--until-end", *arguments).out.splitlines()


_names = iter(range(1_000_000))


def fresh(prefix: str) -> str:
    """A name nobody has used."""
    return f"{prefix}-{os.getpid()}-{next(_names)}"


def equal(actual: object, expected: object, what: str) -> None:
    """An assertion that shows both sides."""
    if actual != expected:
        raise AssertionError(f"{what}: expected {expected!r}, got {actual!r}")


def contains(text: str, parts: Iterable[str], what: str) -> None:
    """An assertion that every part is somewhere in the text."""
    for part in parts:
        if part not in text:
            raise AssertionError(f"{what}: {part!r} is not in\n{text}")
