"""Runs all clients of the matrix at once, and collects their events."""

import enum
import os
import subprocess
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from faults.clients.events import PARTITIONS, Event, Kind, Role
from harness.clients import java
from harness.kafka import kafka_home


class Durability(enum.Enum):
    """What a producer's settings promise."""

    ACKS_1 = enum.auto()
    ACKS_ALL = enum.auto()
    IDEMPOTENT = enum.auto()


class GroupProtocols(enum.Enum):
    """The member roles that a library has."""

    CLASSIC = (Role.MEMBER,)
    BOTH = (Role.MEMBER, Role.MEMBER_848)


@dataclass(frozen=True)
class Library:
    """One version of a client library."""

    title: str
    #: The module in `libraries`, or None for Java.
    module: str | None
    default: Durability
    protocols: GroupProtocols = GroupProtocols.CLASSIC
    #: The directory into which tests/python.sh installs this version, unless it is the environment's own.
    packages: str | None = None

    @property
    def roles(self) -> list[Role]:
        """The library's roles. A default producer that is idempotent is not run twice."""
        idempotent = [] if self.default is Durability.IDEMPOTENT else [Role.IDEMPOTENT]
        return [Role.DEFAULT, *idempotent, Role.TRANSACTIONAL, *self.protocols.value]

    @property
    def slug(self) -> str:
        """The title as part of a topic's or file's name."""
        return self.title.replace(" ", "-")


LIBRARIES = (
    Library("Java 4.3", None, Durability.IDEMPOTENT, GroupProtocols.BOTH),
    Library("librdkafka 2.16", "librdkafka", Durability.ACKS_ALL, GroupProtocols.BOTH),
    Library("librdkafka 2.0", "librdkafka", Durability.ACKS_ALL, packages="confluent-kafka-2.0"),
    Library("kafka-python 3.0", "kafka_python", Durability.IDEMPOTENT, packages="kafka-python-3"),
    Library("kafka-python 2.3", "kafka_python", Durability.ACKS_1),
    Library("aiokafka 0.15", "aiokafka_client", Durability.ACKS_1),
)


@dataclass(frozen=True)
class Client:
    """A library in one role, and what it has reported so far."""

    library: Library
    role: Role
    name: str
    events: list[Event] = field(default_factory=list, repr=False)

    @property
    def durability(self) -> Durability:
        """What the settings of this producer promise."""
        return self.library.default if self.role is Role.DEFAULT else Durability.IDEMPOTENT

    def has_worked_since(self, moment: float) -> bool:
        """Whether the client has completed a record of every partition after `moment`."""
        partitions = {event.partition for event in self.events if event.at > moment and event.kind is Kind.DONE}
        return len(partitions) == PARTITIONS


@contextmanager
def running(clients: Sequence[Client], bootstrap: str, workspace: Path) -> Iterator[None]:
    """Runs one process per library, with its log in `workspace`, and fills the clients' `events`."""
    with ExitStack() as stack:
        for library in LIBRARIES:
            own = {client.name: client for client in clients if client.library is library}
            command = [*_command(library), bootstrap, *(f"{client.role}={client.name}" for client in own.values())]
            log = stack.enter_context((workspace / f"{library.slug}.log").open("w"))
            process = stack.enter_context(
                subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)
            )
            reader = threading.Thread(target=_collect, args=(process.stdout, own))
            reader.start()
            stack.callback(reader.join)
            stack.callback(process.kill)
            stack.callback(_check_alive, library, process)
        yield


def _check_alive(library: Library, process: subprocess.Popen[str]) -> None:
    assert process.poll() is None, f"the process of {library.title} exited with {process.returncode}"


def _collect(lines: Iterable[str], clients: dict[str, Client]) -> None:
    for event in map(Event.parse, lines):
        clients[event.name].events.append(event)


def _command(library: Library) -> list[str]:
    if library.module is None:
        logging = f"-Dlog4j2.configurationFile={kafka_home()}/config/tools-log4j2.properties"
        return java.command("MatrixClients", Path(__file__).with_name("libraries"), ["-Xmx128M", logging])
    path = os.environ["PYTHONPATH"]
    if library.packages:
        path = f"{sys.prefix}/{library.packages}:{path}"
    return ["env", f"PYTHONPATH={path}", sys.executable, "-m", f"faults.clients.libraries.{library.module}"]
