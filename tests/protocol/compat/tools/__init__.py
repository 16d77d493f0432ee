"""Helpers that run Apache Kafka's command-line tools."""

from harness.clients.java import Output
from protocol.compat.cases import World

#: These tools require --bootstrap-server before the subcommand.
_ADDRESS_FIRST = ("features", "metadata-quorum", "transactions")


def tool(world: World, name: str, *arguments: str, stdin: str = "", limit_s: float = 60) -> str:
    """Runs `kafka-NAME.sh` against the cluster and returns its stdout. Fails on a non-zero exit code."""
    done = attempt(world, name, *arguments, stdin=stdin, limit_s=limit_s)
    if done.exit != 0:
        raise AssertionError(f"kafka-{name} {' '.join(arguments)}: exit {done.exit}\n{done.out}\n{done.err}")
    return done.out


def attempt(world: World, name: str, *arguments: str, stdin: str = "", limit_s: float = 60) -> Output:
    """Runs `kafka-NAME.sh` against the cluster and returns its output and exit code."""
    address = ("--bootstrap-server", world.bootstrap)
    line = (*address, *arguments) if name in _ADDRESS_FIRST else (*arguments, *address)
    return world.jvm.tool(f"kafka-{name}", *line, stdin=stdin, limit_s=limit_s)


def rejected(world: World, name: str, *arguments: str, stdin: str = "", limit_s: float = 60) -> str:
    """Runs `kafka-NAME.sh`, expects a non-zero exit code, and returns stdout and stderr."""
    done = attempt(world, name, *arguments, stdin=stdin, limit_s=limit_s)
    if done.exit == 0:
        raise AssertionError(f"kafka-{name} {' '.join(arguments)}: exit 0\n{done.all}")
    return done.all


def produce_lines(world: World, topic: str, lines: int) -> None:
    """Produces `lines` keyed records with kafka-console-producer."""
    text = "".join(f"key{n % 5}:line {n}\n" for n in range(lines))
    properties = ("--reader-property", "parse.key=true", "--reader-property", "key.separator=:")
    tool(world, "console-producer", "--topic", topic, *properties, stdin=text)
