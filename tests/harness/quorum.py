"""Lists the voters of the controller quorum, and recovers a lost one."""

import base64
import uuid
from pathlib import Path

from harness import raw
from harness.cli import Cli
from harness.codec import Address, errors
from harness.ottla import OttlaProcesses
from harness.requests import only_partition

_TOPIC = "__cluster_metadata"

RELEASE = "config set brokers ottla.restore.retention.hold=false"


def voters(address: Address) -> dict[int, uuid.UUID]:
    """Returns the directory id of each voter as reported by the node at `address`, or an empty dict on an error."""
    response = raw.try_call(address, "DescribeQuorum", 2, 5, Topics=[{"TopicName": _TOPIC, "Partitions": [{}]}])
    rows = only_partition(response)["CurrentVoters"] if response and not errors(response) else []
    return {row["ReplicaId"]: uuid.UUID(bytes=row["ReplicaDirectoryId"]) for row in rows}


def directory_id(data: Path) -> uuid.UUID:
    """Reads `directory.id` from a directory's meta.properties."""
    for line in (data / "meta.properties").read_text().splitlines():
        name, _, value = line.partition("=")
        if name == "directory.id":
            return uuid.UUID(bytes=base64.urlsafe_b64decode(value + "=="))
    raise ValueError(f"no directory.id in {data}")


def recover(cluster: OttlaProcesses, node: int, *options: str, code: int = 0) -> str:
    """Runs `ottla quorum recover` on a node's files, asserts its exit code and returns its output."""
    config = cluster.config_path(node)
    return Cli(cluster.binary).run("quorum recover --config", config, *options, code=code).all


def release_retention(cluster: OttlaProcesses) -> None:
    """Ends the hold of retention and compaction that follows a recovery, a clone or a restore."""
    cluster.cli.run(RELEASE)
