"""Three nodes and optional further brokers, each in its own network namespace and on its own small file systems.

The caller must provide private network and mount namespaces, which discard all changes on exit.
"""

import shutil
import signal
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.disks import SmallDisk
from harness.network import Network
from harness.ottla import Launch, OttlaProcesses
from harness.shim import Shim
from harness.waiting import LimitExceeded

_NODES = (1, 2, 3)
_LOG_MIB, _METADATA_MIB = 512, 128


@dataclass(frozen=True)
class NodeDisks:
    """A node's file systems and its fault-injection shim."""

    log: SmallDisk
    metadata: SmallDisk
    shim: Shim


class Rig:
    """A cluster with the controls that faults need. `extra` holds server properties.

    The `spare` brokers do not start with the cluster. `nodes` is the class that runs it.
    """

    def __init__(
        self, binary: Path, workspace: Path, extra: Mapping[str, str] | None = None, spare: Sequence[int] = (),
        nodes: type[OttlaProcesses] = OttlaProcesses,
    ) -> None:
        self.binary, self.links = binary, Network((*_NODES, *spare))
        self.disks = {node: _disks(workspace, node) for node in self.links.hosts}
        places = {
            node: {"log.dirs": str(disks.log.path), "metadata.log.dir": str(disks.metadata.path)}
            | {"broker.rack": str(node)}
            for node, disks in self.disks.items()
        }
        # Use few partitions for internal topics, which would otherwise account for most files on the small disks.
        properties = {"offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "3"}
        # Check retention often enough for a wrong clock to matter.
        properties |= {"log.retention.check.interval.ms": "2000", **(extra or {})}
        self.cluster = nodes(binary, extra=properties, only=places, hosts=self.links.hosts)
        for node, disks in self.disks.items():
            self.cluster.launch[node] = Launch(self.links.launch(node).prefix, disks.shim.launch.env)
        for node in spare:
            self.cluster.define_broker(node, properties | places[node], self.links.hosts[node])

    def http(self, node: int) -> tuple[str, int]:
        """Returns the address of the node's health and metrics endpoints."""
        return self.cluster.nodes[node].http

    def start_with_changes(self, node: int, changes: Mapping[str, str], limit_s: float) -> tuple[int | None, str]:
        """Starts a stopped node with wrong properties, and returns its exit code and output.

        If the node is still running after `limit_s`, it is killed and the exit code is None.
        """
        process, log = self.cluster.start_with_changes(node, changes)
        try:
            code = process.wait(limit_s)
        except LimitExceeded:
            code = None
            process.signal(signal.SIGKILL)
            process.wait(10)
        return code, log.read_text(errors="replace")

    def cut_power(self, *nodes: int) -> None:
        """Kills the nodes, and remounts their file systems with only the synced data, as after a reboot."""
        self.cluster.kill(*nodes)
        disks = [disk for node in nodes for disk in (self.disks[node].log, self.disks[node].metadata)]
        for disk in disks:
            disk.cut_power()
        if not all(disk.is_dead() for disk in disks):
            raise RuntimeError("the power loss had no effect: a file system is still writable")
        for disk in disks:
            disk.restore_power()
        for node in nodes:
            # The kernel's boot id has not changed. Delete the stored boot id so that the node assumes a reboot.
            (self.disks[node].log.path / "ottla-boot").unlink(missing_ok=True)


def empty(directory: Path) -> None:
    """Deletes everything in the directory except lost+found."""
    for path in directory.iterdir():
        if path.is_dir() and path.name != "lost+found":
            shutil.rmtree(path)
        elif path.is_file():
            path.unlink()


def _disks(workspace: Path, node: int) -> NodeDisks:
    directory = workspace / f"node-{node}"
    directory.mkdir()
    log = SmallDisk(directory, "log", _LOG_MIB)
    metadata = SmallDisk(directory, "metadata", _METADATA_MIB)
    return NodeDisks(log, metadata, Shim(workspace, directory))
