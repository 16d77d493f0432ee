"""Generates a node's `server.properties`."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

Properties = dict[str, str]

PORTS_PER_NODE = 4
#: Server properties that turn on the schema registry, at `Node.registry`.
REGISTRY = {"ottla.schema.registry.listener": "auto"}
#: Restores the server's default, which `render` overrides.
DEFAULT_LEADER_RETURN = {"leader.imbalance.check.interval.seconds": "5"}
#: Lets consumers read from a replica in their rack.
SELECTOR = {"replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector"}


@dataclass(frozen=True)
class Node:
    """A node's roles, address, ports and directory."""

    id: int
    roles: tuple[str, ...]
    first_port: int
    directory: Path
    extra: Mapping[str, str] = field(default_factory=dict)
    host: str = "127.0.0.1"

    @property
    def is_broker(self) -> bool:
        """Whether the node has the broker role."""
        return "broker" in self.roles

    @property
    def is_controller(self) -> bool:
        """Whether the node has the controller role."""
        return "controller" in self.roles

    @property
    def kafka_port(self) -> int:
        """The port for clients and replication."""
        return self.first_port

    @property
    def address(self) -> tuple[str, int]:
        """The address for clients."""
        return self.host, self.kafka_port

    @property
    def controller_port(self) -> int:
        """The port of the controller listener."""
        return self.first_port + 1

    @property
    def http(self) -> tuple[str, int]:
        """The address of the health and metrics endpoints."""
        return self.host, self.first_port + 2

    @property
    def registry(self) -> str:
        """The `host:port` of the schema registry."""
        return f"{self.host}:{self.first_port + 3}"

    @property
    def data(self) -> Path:
        """The node's log directory (`log.dirs`)."""
        return Path(self.extra.get("log.dirs", self.directory / f"data-{self.id}"))


def render(node: Node, voters: Iterable[Node]) -> str:
    """Returns the contents of `server.properties` for `node` with the given controller quorum."""
    listeners, advertised = [], []
    if node.is_broker:
        advertised = [f"PLAINTEXT://{node.host}:{node.kafka_port}"]
        listeners += advertised
    if node.is_controller:
        listeners.append(f"CONTROLLER://{node.host}:{node.controller_port}")
    values: Properties = {
        "process.roles": ",".join(node.roles),
        "node.id": str(node.id),
        "controller.quorum.voters": ",".join(f"{v.id}@{v.host}:{v.controller_port}" for v in voters),
        "listeners": ",".join(listeners),
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "http.listener": "{}:{}".format(*node.http),
        "log.dirs": str(node.data),
        # Kafka's default. Many tests arrange a leader by restarting brokers, and then rely on it.
        "leader.imbalance.check.interval.seconds": "300",
    }
    if node.is_broker:
        values["advertised.listeners"] = ",".join(advertised)
    values |= node.extra
    values |= {key: node.registry for key, auto in REGISTRY.items() if values.get(key) == auto}
    return "".join(f"{key}={value}\n" for key, value in values.items())
