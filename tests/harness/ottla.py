"""Runs a cluster of `ottla server` processes, on loopback or on given addresses."""

import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from harness import http
from harness.codec import Address
from harness.local import LocalCluster, run_directory
from harness.ports import free_block
from harness.process import Process
from harness.properties import PORTS_PER_NODE, Node, render


@dataclass(frozen=True)
class Launch:
    """Launch options for a node: a command prefix, additional environment variables, and another binary."""

    prefix: tuple[str, ...] = ()
    env: Mapping[str, str] = field(default_factory=dict)
    binary: Path | None = None


class OttlaProcesses(LocalCluster):
    """Nodes 1 to `brokers` with both roles, or brokers plus `controllers` dedicated controllers from id 101.

    `extra` holds server properties for all nodes, `only` per-node overrides, and `hosts` non-loopback addresses.
    `first_port` fixes the ports, which is safe only in a private network namespace.
    """

    name = "Ottla (processes)"

    def __init__(
        self, binary: Path, brokers: int = 3, controllers: int = 0, extra: Mapping[str, str] | None = None,
        only: Mapping[int, Mapping[str, str]] | None = None, hosts: Mapping[int, str] | None = None,
        first_port: int | None = None,
    ) -> None:
        super().__init__(run_directory("ottla"))
        self.binary = binary
        #: Launch options by node id, applied at the node's next start.
        self.launch: dict[int, Launch] = {}
        first = first_port or free_block(PORTS_PER_NODE * (brokers + controllers))
        roles = ("broker",) if controllers else ("broker", "controller")
        plan = [(n, roles) for n in range(1, brokers + 1)]
        plan += [(n, ("controller",)) for n in range(101, 101 + controllers)]
        self.nodes = {
            n: Node(
                n, roles, first + place * PORTS_PER_NODE, self.directory,
                {**(extra or {}), **(only or {}).get(n, {})}, (hosts or {}).get(n, "127.0.0.1"),
            )
            for place, (n, roles) in enumerate(plan)
        }
        self.node_ids = self._initial = tuple(self.nodes)
        self.broker_ids = tuple(n.id for n in self.nodes.values() if n.is_broker)
        self.bootstrap = ",".join(f"{n.host}:{n.kafka_port}" for n in self.nodes.values() if n.is_broker)
        voters = [n for n in self.nodes.values() if n.is_controller]
        for node in self.nodes.values():
            self.config_path(node.id).write_text(render(node, voters))

    def start(self) -> None:
        self.began = time.monotonic()
        self.restart(*self._initial)

    def start_node(self, node: int) -> None:
        launch = self.launch.get(node, Launch())
        command = [*launch.prefix, str(launch.binary or self.binary), "server", "--config", str(self.config_path(node))]
        self._processes[node] = Process.spawn(command, self.log_path(node), {**os.environ, **launch.env})

    def add_broker(self, node: int, extra: Mapping[str, str]) -> None:
        """Starts one more broker and waits until it is ready."""
        self.define_broker(node, extra)
        self.restart(node)

    def define_broker(self, node: int, extra: Mapping[str, str], host: str = "127.0.0.1") -> None:
        """Configures one more broker, which only `start_node` starts."""
        added = self.nodes[node] = Node(node, ("broker",), free_block(PORTS_PER_NODE), self.directory, extra, host)
        self.node_ids, self.broker_ids = (*self.node_ids, node), (*self.broker_ids, node)
        self.bootstrap += f",{added.host}:{added.kafka_port}"
        self.config_path(node).write_text(render(added, [n for n in self.nodes.values() if n.is_controller]))

    def reconfigure(self, node: int, changes: Mapping[str, str]) -> None:
        """Changes properties for the node's next start."""
        values = dict(line.split("=", 1) for line in self.config_path(node).read_text().splitlines()) | dict(changes)
        self.config_path(node).write_text("".join(f"{key}={value}\n" for key, value in values.items()))

    def restart_with(self, node: int, changes: Mapping[str, str]) -> None:
        """Stops a node, and restarts it with changed properties."""
        self.stop(node)
        self.reconfigure(node, changes)
        self.restart(node)

    def start_with_changes(self, node: int, changes: Mapping[str, str]) -> tuple[Process, Path]:
        """Starts a stopped node with changed properties.

        Returns the process, which the caller must stop, and its log file.
        """
        launch = self.launch.get(node, Launch())
        lines = self.config_path(node).read_text().splitlines()
        lines = [line for line in lines if line.partition("=")[0] not in changes]
        config, log = self.directory / f"wrong-{node}.properties", self.directory / f"wrong-{node}.log"
        config.write_text("\n".join([*lines, *(f"{key}={value}" for key, value in changes.items())]) + "\n")
        log.unlink(missing_ok=True)
        command = [*launch.prefix, str(launch.binary or self.binary), "server", "--config", str(config)]
        return Process.spawn(command, log, {**os.environ, **launch.env}), log

    def registry_url(self, node: int) -> str:
        """Returns the URL of a node's schema registry, which `harness.properties.REGISTRY` turns on."""
        return f"http://{self.nodes[node].registry}"

    def metric(self, node: int, name: str) -> float | None:
        """Returns the sum of a node's metric over all label values, or None if it is unavailable."""
        return http.metric(self.nodes[node].http, name)

    def metric_sum(self, name: str) -> float:
        """Returns the sum of a metric over the nodes that respond."""
        return sum(self.metric(node, name) or 0 for node in self.nodes)

    def address(self, broker: int) -> Address:
        return self.nodes[broker].address

    def data_dir(self, node: int) -> Path:
        return self.nodes[node].data

    def is_serving(self, node: int) -> bool:
        return http.is_serving(self.nodes[node].http)

    def active_controller(self) -> int | None:
        for node in self.nodes.values():
            running = node.is_controller and node.id in self._processes
            if running and http.metric(node.http, http.ACTIVE_CONTROLLER) == 1:
                return node.id
        return None


#: The fixture `start_cluster`.
Start = Callable[..., OttlaProcesses]
