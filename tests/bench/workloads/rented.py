"""What a rented machine adds: a volume with limits, the distance between zones, and the threads of eight cores."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from statistics import mean

from bench.machine import link, volume
from bench.measurement import Measurement
from bench.run import Run
from bench.systems import SecondVolume
from bench.usage import ClientResult, largest_node
from bench.workloads import security
from bench.workloads.throughput import Requests
from harness import network

#: Ottla's defaults on eight cores. Kafka's do not depend on the cores.
_EIGHT_CORES = {"ottla.shards": "4", "ottla.data.threads": "6"}
_RECORD_BYTES = 1000
_WARM_UP_S = 2
_MIB = 1 << 20


@dataclass(frozen=True)
class Load:
    """Requests for a topic with this many partitions."""

    partitions: int
    requests: Requests
    #: The share of the volume's bandwidth that Ottla should reach on one volume, and with a journal volume.
    targets: tuple[float, float] | None = None

    @property
    def request_bytes(self) -> int:
        """The bytes of all values in one request."""
        return self.requests.size * self.requests.records * self.requests.partitions


def _requests(connections: int, options: str, records: int, partitions: int = 1) -> Requests:
    return Requests(connections, options, records, _RECORD_BYTES, partitions)


#: 15 KB is about what Java's producer sends in a batch by default.
LOADS = {
    "16k": Load(12, _requests(12, "--in-flight 5", 15), (0.7, 0.8)),
    "16k-wide": Load(300, _requests(6, "--in-flight 5", 15, 20), (0.55, 0.8)),
    "keyed": Load(300, _requests(6, "--in-flight 5", 1, 100), (0.46, 0.8)),
    "16k-deep": Load(72, _requests(12, "--in-flight 5", 15, 24)),
    "1m": Load(12, _requests(12, "--in-flight 2", 900)),
}
_STEADY = Load(300, _requests(6, f"--rate {int(0.6 * volume.QUARTER_GP3.bytes / _RECORD_BYTES)}", 15, 4))


def setup_volumes(run: Run, *, file_system: str = "xfs") -> list[volume.Volume]:
    """Starts three nodes, each on a quarter of a gp3 volume."""
    return _start_on_volumes(run, volume.QUARTER_GP3, file_system)


def saturate(load: Load, run: Run, *, seconds: int = 20) -> Iterator[Measurement]:
    """Saturates a volume of 750 operations and 31 MiB a second on each node. The time includes a final sync."""
    has_journal_volume = run.system.second_volume is SecondVolume.JOURNAL
    yield from _replay_on_volumes(run, load, seconds, load.targets and load.targets[has_journal_volume])


def steady(run: Run, *, steady_seconds: int = 60) -> Iterator[Measurement]:
    """Offers 0.6 of that volume's bandwidth, in batches of 15 KB to 300 partitions."""
    yield from _replay_on_volumes(run, _STEADY, steady_seconds if run.round else steady_seconds // 4, None)


def setup_zones(run: Run, *, file_system: str = "xfs") -> list[volume.Volume]:
    """Starts three secured nodes, each on a gp3 volume."""
    run.enter_context(link.round_trip(run.directory, 2))
    return _start_on_volumes(run, volume.GP3, file_system, security.settings(run))


def zones(run: Run, *, steady_seconds: int = 60) -> Iterator[Measurement]:
    """Sends 2,000 records of 1 KiB a second to 48 partitions, from three producers to three consumers.

    Clients and replication use TLS, and every connection has a round trip of 2 ms. The latency is end to end.
    """
    def client() -> ClientResult:
        report = run.json(
            f"bench e2e --topic {topic} --clients 3 --threads 1 --rate 2000 --warm-up 0s --duration {steady_seconds}s "
            f"--command-config {security.admin_config(run)}"
        )
        return ClientResult(report["records"], report["records_per_s"], report["p50_ms"], report["p99_ms"])

    with run.topic(partitions=48) as topic:
        usage = _measure_volumes(run, client)
    yield Measurement("records: per second", usage.client.records_per_s, more_is_better=True)
    yield from usage.latency()
    yield Measurement("writes a second on the busiest volume", usage.operations_per_s)
    yield Measurement("cores of all nodes", usage.cores)
    yield largest_node(run.cluster, "afterwards")


def setup_links(milliseconds: int, run: Run) -> None:
    """Starts three nodes with their logs in memory, and gives every connection a round trip."""
    run.enter_context(link.round_trip(run.directory, milliseconds))
    memory = run.directory / f"memory-{run.system.name}"
    memory.mkdir(exist_ok=True)
    network.run("mount", "-t", "tmpfs", "none", str(memory))
    run.callback(network.run, "umount", str(memory))
    run.start(_threads(run), only={node: {"log.dirs": str(memory / str(node))} for node in (1, 2, 3)})


def over_link(replicas: int, run: Run, *, link_seconds: int = 5) -> Iterator[Measurement]:
    """Sends batches of 900 KB to one partition while every connection has a round trip. The logs are in memory.

    With one replica there is one producer connection. With three there are twelve, so that replication is the limit.
    """
    requests = _requests(1, "--in-flight 16", 900) if replicas == 1 else _requests(12, "--in-flight 1", 900)
    config = {"min.insync.replicas": str(replicas), "retention.bytes": "1", "segment.bytes": str(256 * _MIB)}
    with run.topic(config, 1, replicas) as topic:
        requests.send(run, topic, 1)
        began = time.monotonic()
        sent = requests.send(run, topic, link_seconds).records * requests.records * requests.size
        yield Measurement("MiB/s", sent / _MIB / (time.monotonic() - began), more_is_better=True)


@dataclass(frozen=True)
class _Usage:
    """What a client's run took, until the end of a final sync."""

    client: ClientResult
    seconds: float
    #: The mean number of cores that the nodes used.
    cores: float
    #: The writes of the volume that had the most.
    operations_per_s: float
    #: The bytes that one node wrote to all its volumes.
    written_bytes: float

    def latency(self, p99_target: float | None = None) -> Iterator[Measurement]:
        yield Measurement("p50, ms", self.client.p50_ms)
        yield Measurement("p99, ms", self.client.p99_ms, target=p99_target)


def _replay_on_volumes(run: Run, load: Load, seconds: int, target: float | None) -> Iterator[Measurement]:
    with run.topic(partitions=load.partitions) as topic:
        load.requests.send(run, topic, _WARM_UP_S)
        usage = _measure_volumes(run, lambda: load.requests.send(run, topic, seconds))
    for each in run.fixture:
        each.trim()
    acknowledged = usage.client.records * load.request_bytes
    share = acknowledged / usage.seconds / volume.QUARTER_GP3.bytes
    yield Measurement("share of one volume's bandwidth", share, more_is_better=True, target=target)
    yield Measurement("bytes written per byte", usage.written_bytes / acknowledged)
    yield Measurement("writes a second on the busiest volume", usage.operations_per_s)
    yield Measurement("cores of all nodes", usage.cores)
    if load is _STEADY:
        yield from usage.latency(50 if run.system.second_volume is SecondVolume.JOURNAL else None)


def _measure_volumes(run: Run, client: Callable[[], ClientResult]) -> _Usage:
    volumes: list[volume.Volume] = run.fixture
    volume.wait_idle(volumes)
    before = [each.written() for each in volumes]
    cpu_before = run.cluster.cpu_seconds()
    began = time.monotonic()
    result = client()
    volume.sync(volumes)
    seconds = time.monotonic() - began
    pairs = [(earlier, each.written()) for earlier, each in zip(before, volumes, strict=True)]
    return _Usage(
        result, seconds, (run.cluster.cpu_seconds() - cpu_before) / seconds,
        max(later.operations - earlier.operations for earlier, later in pairs) / seconds,
        mean(later.bytes - earlier.bytes for earlier, later in pairs) * len(volumes) / len(run.cluster.node_ids),
    )


def _start_on_volumes(
    run: Run, limits: volume.Limits, file_system: str, settings: Mapping[str, str] | None = None
) -> list[volume.Volume]:
    volumes = []

    def directory() -> str:
        volumes.append(run.enter_context(volume.mounted(run.directory, limits, file_system)))
        return str(volumes[-1].path / "data")

    def directories() -> dict[str, str]:
        match run.system.second_volume:
            case SecondVolume.JOURNAL:
                return {"log.dirs": directory(), "ottla.journal.dir": directory()}
            case SecondVolume.LOGS:
                return {"log.dirs": f"{directory()},{directory()}"}
        return {"log.dirs": directory()}

    run.start({**_threads(run), **(settings or {})}, only={node: directories() for node in (1, 2, 3)})
    return volumes


def _threads(run: Run) -> dict[str, str]:
    return {} if run.system.is_kafka else _EIGHT_CORES
