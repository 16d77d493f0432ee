"""Runs each node in its own network namespace and on its own small file systems.

The caller must provide private network and mount namespaces, which discard all changes on exit.
"""

import signal
from collections.abc import Mapping
from pathlib import Path

from faults.chaos.rig import NodeDisks, Ports, Rig
from harness.disks import SmallDisk
from harness.network import Network
from harness.ottla import Launch, OttlaProcesses
from harness.shim import Shim
from harness.waiting import LimitExceeded

_NODES = (1, 2, 3)
_LOG_MIB, _METADATA_MIB = 512, 128


class Namespaces(Rig):
    """The chaos environment that supports every kind of fault."""

    name = "processes in network namespaces, on separate ext4 file systems"
    cluster: OttlaProcesses

    def __init__(self, binary: Path, workspace: Path, extra: Mapping[str, str] | None = None) -> None:
        self.binary, self.links = binary, Network(_NODES)
        self.disks = {node: _disks(workspace, node) for node in _NODES}
        places = {
            node: {"log.dirs": str(disks.log.path), "metadata.log.dir": str(disks.metadata.path)}
            for node, disks in self.disks.items()
        }
        # Use few partitions for internal topics, which would otherwise account for most files on the small disks.
        properties = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}
        # Check retention often enough for a wrong clock to matter.
        properties |= {"log.retention.check.interval.ms": "2000", **(extra or {})}
        self.cluster = OttlaProcesses(binary, extra=properties, only=places, hosts=self.links.hosts)
        for node, disks in self.disks.items():
            self.cluster.launch[node] = Launch(self.links.launch(node).prefix, disks.shim.launch.env)
        nodes = self.cluster.nodes.values()
        self.ports = Ports(
            tuple(node.controller_port for node in nodes), tuple(node.kafka_port for node in nodes)
        )

    def http(self, node: int) -> tuple[str, int]:
        return self.cluster.nodes[node].http

    def kafka(self, node: int) -> tuple[str, int]:
        return self.cluster.nodes[node].host, self.cluster.nodes[node].kafka_port

    def pid(self, node: int) -> int:
        return self.cluster.process(node).pid

    def data_dir(self, node: int) -> Path:
        return self.cluster.data_dir(node)

    def start_with_changes(self, node: int, changes: Mapping[str, str], limit_s: float) -> tuple[int | None, str]:
        process, log = self.cluster.start_with_changes(node, changes)
        try:
            code = process.wait(limit_s)
        except LimitExceeded:
            code = None
            process.signal(signal.SIGKILL)
            process.wait(10)
        return code, log.read_text(errors="replace")

    def log_text(self, node: int) -> str:
        return self.cluster.log_path(node).read_text(errors="replace")


def _disks(workspace: Path, node: int) -> NodeDisks:
    directory = workspace / f"node-{node}"
    directory.mkdir()
    log = SmallDisk(directory, "log", _LOG_MIB)
    metadata = SmallDisk(directory, "metadata", _METADATA_MIB)
    return NodeDisks(log, metadata, Shim(workspace, directory))
