"""The `world` fixture's class and assertion helpers for the hostile input tests."""

from dataclasses import dataclass
from pathlib import Path

from harness import raw, topics
from harness.ottla import OttlaProcesses
from harness.waiting import until


class ExpectationFailed(Exception):
    """The broker handled hostile input incorrectly."""


def expect(holds: bool, message: str) -> None:
    """Raises `ExpectationFailed` with the given message unless `holds`."""
    if not holds:
        raise ExpectationFailed(message)


@dataclass(frozen=True)
class World:
    """A three-node cluster and a topic with three partitions."""

    cluster: OttlaProcesses
    topic: str

    def leader(self, partition: int = 0, topic: str | None = None) -> tuple[str, int]:
        """Returns the address of the partition's leader."""
        found = raw.describe(self.addresses(), topic or self.topic)
        return self.cluster.address(found[partition].leader)

    def addresses(self) -> list[tuple[str, int]]:
        """Returns the client addresses of all brokers."""
        return [self.cluster.address(node) for node in self.cluster.broker_ids]

    def end(self, partition: int, topic: str | None = None) -> int:
        """Queries the partition's end offset from its leader."""
        name = topic or self.topic
        code, offset = raw.end_offset(self.leader(partition, name), name, partition)
        expect(code == 0, f"ListOffsets returned error {code}")
        return offset

    def create_topic(self, topic: str, partitions: int) -> None:
        """Creates a topic and waits until its leaders have opened their logs."""

        def is_served() -> bool:
            try:
                return all(self.end(partition, topic) == 0 for partition in range(partitions))
            except ExpectationFailed:
                return False

        topics.create(self.cluster.bootstrap, topic, partitions)
        until(f"the leaders of {topic} to serve", 30, is_served)

    def peak_bytes(self, node: int) -> int:
        """Returns the node's peak resident memory."""
        status = Path(f"/proc/{self.cluster.process(node).pid}/status").read_text()
        return next(int(line.split()[1]) * 1024 for line in status.splitlines() if line.startswith("VmHWM:"))
