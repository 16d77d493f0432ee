"""The `world` that these tests are given."""

from dataclasses import dataclass
from pathlib import Path

from harness import raw
from harness.ottla import OttlaProcesses
from hostile import wire


class Broken(Exception):
    """A rule does not hold."""


def expect(holds: bool, otherwise: str) -> None:
    """Fails where something does not hold."""
    if not holds:
        raise Broken(otherwise)


@dataclass(frozen=True)
class World:
    """Three nodes, and a topic of three partitions."""

    cluster: OttlaProcesses
    topic: str

    def leader(self, partition: int = 0, topic: str | None = None) -> tuple[str, int]:
        """Where the leader of a partition listens."""
        found = raw.describe(self.addresses(), topic or self.topic)
        return self.address(found[partition].leader)

    def address(self, node: int) -> tuple[str, int]:
        """Where a node's clients connect."""
        at = self.cluster.nodes[node]
        return at.host, at.kafka_port

    def addresses(self) -> list[tuple[str, int]]:
        """Where clients connect."""
        return [self.address(node) for node in self.cluster.broker_ids]

    def end(self, partition: int, topic: str | None = None) -> int:
        """The end offset of a partition, as its leader says."""
        name = topic or self.topic
        answer = wire.ask(self.leader(partition, name), raw.LIST_OFFSETS, 2, raw.list_offsets(name, partition))
        if answer is None:
            raise Broken("ListOffsets closed the connection")
        code, offset = raw.listed_offset(answer)
        expect(code == 0, f"ListOffsets answers {code}")
        return offset

    def peak_bytes(self, node: int) -> int:
        """The most that a node ever had resident."""
        status = Path(f"/proc/{self.cluster.process(node).pid}/status").read_text()
        return next(int(line.split()[1]) * 1024 for line in status.splitlines() if line.startswith("VmHWM:"))

    def log(self) -> str:
        """What all nodes have printed so far."""
        paths = [self.cluster.log_path(node) for node in self.cluster.node_ids]
        return "".join(path.read_text(errors="replace") for path in paths)
