"""Compares the segment files of a topic's replicas byte for byte."""

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Protocol


class Replicas(Protocol):
    """A cluster whose log directories are accessible from the test."""

    @property
    def broker_ids(self) -> tuple[int, ...]:
        """The ids of all brokers."""

    def log_dirs(self, node: int) -> list[Path]:
        """Returns the broker's log directories."""


def unequal(cluster: Replicas, topic: str) -> list[str]:
    """Returns the partitions whose replicas differ (guarantee `log-matching`) or are missing on a broker."""
    digests: dict[str, dict[int, str]] = {}
    for node in cluster.broker_ids:
        for directory in (path for disk in cluster.log_dirs(node) for path in disk.glob(f"{topic}-*")):
            number = directory.name.rpartition("-")[2]
            if number.isdigit() and directory.name == f"{topic}-{number}":
                digests.setdefault(directory.name, {})[node] = _digest(directory.glob("*.log"))
    return sorted(
        f"{name}: {found}" for name, found in digests.items()
        if len(found) != len(cluster.broker_ids) or len(set(found.values())) > 1
    )


def _digest(segments: Iterable[Path]) -> str:
    digest, size = hashlib.sha256(), 0
    for segment in sorted(segments):
        content = segment.read_bytes()
        digest.update(content)
        size += len(content)
    return f"{size} B {digest.hexdigest()[:8]}"
