"""The Docker Compose chaos environment. It supports process and network faults, but no disk faults."""

from collections.abc import Mapping
from functools import partial
from pathlib import Path

from faults.chaos.rig import Ports, Rig
from harness import containers
from harness.codec import Client
from harness.containers import OttlaContainers
from harness.network import Links, run
from harness.scenario import Skipped
from harness.waiting import until

#: Container ports, as configured in `deploy/docker-compose.yml`.
_CONTROLLER, _REPLICATION = 9093, 19091
#: Timeout for a container to run again. It exceeds the downtime of any fault.
_AWAY_S = 60.0


class ContainerLinks(Links):
    """Applies network faults in the containers' network namespaces, using the host's tools."""

    def __init__(self, cluster: OttlaContainers) -> None:
        self._cluster = cluster

    @property
    def hosts(self) -> Mapping[int, str]:  # type: ignore[override]
        """The containers' current IP addresses, which can change on restart."""
        return {node: self._network(node)["IPAddress"] for node in self._cluster.node_ids}

    @property
    def clients(self) -> str:  # type: ignore[override]
        """The Docker network's gateway, which is the source address of connections to published ports."""
        return self._network(self._cluster.node_ids[0])["Gateway"]

    def run_in(self, node: int, *command: str) -> str:
        # The network namespace exists only while the container runs. Retry if a concurrent fault stops it.
        while True:
            pid = until(f"node {node} running", _AWAY_S, partial(self._pid, node))
            try:
                return run("nsenter", f"--net=/proc/{pid}/ns/net", "--", *command)
            except Skipped:
                if self._pid(node) == pid:
                    raise

    def _pid(self, node: int) -> int:
        return self._cluster.inspect(node)["State"]["Pid"]

    def reaches(self, host: str, port: int, limit_s: float = 1.0, origin: int | None = None) -> bool:
        """Requires an ApiVersions response, because Docker's proxy accepts connections even if the node is down."""
        if origin is not None:
            return super().reaches(host, port, limit_s, origin)
        try:
            with Client((host, port), limit_s=limit_s) as client:
                return bool(client.call("ApiVersions", 0))
        except OSError:
            return False

    def _network(self, node: int) -> Mapping[str, str]:
        return next(iter(self._cluster.inspect(node)["NetworkSettings"]["Networks"].values()))


class Compose(Rig):
    """The cluster of `deploy/docker-compose.yml` as a chaos environment."""

    name = "docker compose, three containers"
    cluster: OttlaContainers

    def __init__(self, binary: Path) -> None:
        missing = containers.engine_missing()
        if missing:
            raise Skipped(f"Docker is unavailable: {missing}")
        self.binary = binary
        containers.build_image(binary)
        self.cluster = OttlaContainers()
        self.links = ContainerLinks(self.cluster)
        self.ports = Ports((_CONTROLLER,), (_REPLICATION,))

    def http(self, node: int) -> tuple[str, int]:
        return self.cluster.http(node)

    def kafka(self, node: int) -> tuple[str, int]:
        host, _, port = self.cluster.bootstrap.split(",")[self.cluster.broker_ids.index(node)].rpartition(":")
        return host, int(port)

    def pid(self, node: int) -> int:
        return int(self.cluster.inspect(node)["State"]["Pid"])

    def data_dir(self, node: int) -> Path:
        return Path(self.cluster.inspect(node)["Mounts"][0]["Source"])

    def log_text(self, node: int) -> str:
        return self.cluster.log_tail(node, 1_000_000)
