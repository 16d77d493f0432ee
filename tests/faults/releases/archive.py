"""The saved directories of one stopped cluster, and the configuration that runs on them.

The nodes that wrote them had the directories `/srv/disk-N/data-N`, the bucket `/srv/bucket` and the ports from 28000.
A test configures its own paths and ports, as after a move to other machines: the configured addresses of the voters
take precedence over the stored ones, and each broker registers again.

The writers' clocks showed the year 2100. So no record, offset, producer, transaction or deleted topic expires before
then, and the tests need neither a false clock nor longer limits.
"""

import io
import json
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from harness.codec import Address
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.properties import REGISTRY
from harness.stores import Directory

DATA = Path(__file__).with_name("data")
#: The writers' clocks start at 2100-01-01T00:00:00Z.
WRITTEN_AT_S = 4_102_444_800
BUCKET = "bucket"
#: The harness's clients are anonymous. Users log in at a second listener, where ACLs apply to them.
_SETTINGS = REGISTRY | {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,USERS:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    "inter.broker.listener.name": "PLAINTEXT", "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    "offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2",
    "ottla.http.security.listener.name": "PLAINTEXT", "group.initial.rebalance.delay.ms": "0",
    "ottla.journal.bytes": str(8 << 20), "log.cleaner.backoff.ms": "100", "log.retention.check.interval.ms": "1000",
}


class ReleaseCluster(OttlaProcesses):
    """Combined nodes with an authorizer, a SASL listener and a schema registry, in any release."""

    def __init__(
        self, binary: Path, nodes: int, extra: Mapping[str, str] | None = None,
        only: Mapping[int, Mapping[str, str]] | None = None, first_port: int | None = None,
    ) -> None:
        super().__init__(binary, nodes, extra=_SETTINGS | dict(extra or {}), only=only, first_port=first_port)
        first = first_port + 100 if first_port else free_block(nodes)
        #: The address of each node's SASL listener.
        self.login_addresses: dict[int, Address] = {}
        for place, node in enumerate(self.nodes.values()):
            self.login_addresses[node.id] = node.host, first + place
            clients = f"PLAINTEXT://{node.host}:{node.kafka_port},USERS://{node.host}:{first + place}"
            listeners = f"{clients},CONTROLLER://{node.host}:{node.controller_port}"
            self.reconfigure(node.id, {"listeners": listeners, "advertised.listeners": clients})

    def use_bucket(self, path: Path) -> None:
        """Configures a directory as the bucket, with the backup on, for the next start."""
        for node in self.node_ids:
            self.reconfigure(node, Directory(path).settings | {"ottla.backup.interval.ms": "1000"})


@dataclass(frozen=True)
class Archive:
    """`data/RELEASE/CASE.tar.xz` has the directories, and `data/RELEASE/CASE.json` says what they hold."""

    release: str
    case: str
    root: Path = DATA

    def __str__(self) -> str:
        return f"{self.release}-{self.case}"

    @cached_property
    def expected(self) -> dict[str, Any]:
        """The commit, level and nodes of the cluster, its `state`, and the `producers` that have not finished."""
        return json.loads(self._path(".json").read_text())

    @property
    def level(self) -> int | None:
        """The finalized level of `ottla.version`, or None for a release that has no levels."""
        return self.expected["level"]

    def unpack(self, binary: Path) -> ReleaseCluster:
        """Returns a cluster on a copy of the directories, with no node started."""
        cluster = ReleaseCluster(binary, self.expected["nodes"])
        with tarfile.open(self._path(".tar.xz")) as tar:
            for member in tar:
                path = cluster.directory / member.name
                if member.isdir():
                    path.mkdir()
                else:
                    path.write_bytes(tar.extractfile(member).read())
        if (cluster.directory / BUCKET).exists():
            cluster.use_bucket(cluster.directory / BUCKET)
        return cluster

    def save(self, directories: list[Path], expected: Mapping[str, Any]) -> int:
        """Writes both files, without RocksDB's text logs, owners or times. Returns the size of the archive."""
        self._path("").parent.mkdir(parents=True, exist_ok=True)
        with tarfile.open(self._path(".tar.xz"), "w:xz", preset=9) as tar:
            for directory in directories:
                for path in [directory, *sorted(directory.rglob("*"))]:
                    member = tarfile.TarInfo(str(path.relative_to(directory.parent)))
                    if path.is_dir():
                        member.type, member.mode = tarfile.DIRTYPE, 0o755
                        tar.addfile(member)
                    elif path.name.partition(".")[0] != "LOG":
                        member.size = len(content := path.read_bytes())
                        tar.addfile(member, io.BytesIO(content))
        self._path(".json").write_text(json.dumps(expected, indent=1) + "\n")
        return self._path(".tar.xz").stat().st_size

    def _path(self, suffix: str) -> Path:
        return self.root / self.release / f"{self.case}{suffix}"


def archives() -> list[Archive]:
    """Returns all committed archives."""
    return [Archive(path.parent.name, path.stem) for path in sorted(DATA.glob("*/*.json"))]
