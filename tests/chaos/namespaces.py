"""Nodes as processes, each in a network namespace of its own, its data on small file systems of its own.

Needs network and mount namespaces that the runner made; what is done to the machine ends with them.
"""

import signal
from collections.abc import Mapping
from pathlib import Path

from chaos.rig import NodeDisks, Ports, Rig
from harness.disks import SmallDisk
from harness.network import Network
from harness.ottla import Launch, OttlaProcesses
from harness.shim import Shim
from harness.waiting import LimitExceeded

_NODES = (1, 2, 3)
_LOG_MIB, _METADATA_MIB = 512, 128


class Namespaces(Rig):
    """The rig with every means."""

    name = "processes in network namespaces, on ext4 of their own"
    cluster: OttlaProcesses

    def __init__(self, binary: Path, workspace: Path, extra: Mapping[str, str] | None = None) -> None:
        self.binary, self.links = binary, Network(_NODES)
        self.disks = {node: _disks(workspace, node) for node in _NODES}
        places = {
            node: {"log.dirs": str(disks.log.path), "metadata.log.dir": str(disks.metadata.path)}
            for node, disks in self.disks.items()
        }
        # Few partitions for groups: their files are most of what a small cluster makes.
        properties = {"offsets.topic.num.partitions": "3", **(extra or {})}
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

    def start_wrongly(self, node: int, changes: Mapping[str, str], limit_s: float) -> tuple[int | None, str]:
        process, log = self.cluster.start_wrongly(node, changes)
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
