"""Kafka Streams: streams/FlightDelays.java equals an offline computation after a broker and the application crash."""

import json
import re
import signal
import subprocess
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import pytest

from examples import clients
from examples.applications import EXAMPLES, Applications
from examples.exactly_once import run_with_crashes
from examples.flights.data import FLIGHTS, manufacturers
from harness import topics
from harness.cluster import Cluster
from harness.codec import Client, Message, errors
from harness.requests import set_config
from protocol.contract.streams import tasks

pytestmark = [pytest.mark.kafka_home, pytest.mark.timeout(900)]

GROUP, OUTPUT = "flight-delays", "daily-delays"
CHANGELOG, REPARTITION = f"{GROUP}-totals-changelog", f"{GROUP}-by-manufacturer-repartition"


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    """In a streams group, a killed instance keeps its tasks until its session ends."""
    times = {"session.timeout.ms": "10000", "heartbeat.interval.ms": "1000"}
    return start_cluster({f"group.streams.{bound}{key}": ms for key, ms in times.items() for bound in ("", "min.")})


@pytest.mark.parametrize(("protocol", "count"), [
    ("classic", 6_000), pytest.param("streams", 6_000, marks=pytest.mark.full),
    pytest.param("classic", FLIGHTS, marks=pytest.mark.full),
])
def test_daily_delays_equal_an_offline_computation(
    cluster: Cluster, apps: Applications, binary: Path, protocol: str, count: int
) -> None:
    bootstrap, flights = cluster.bootstrap, clients.flights(count)

    def feed(quarter: int) -> None:
        """Returns when the application has begun to process this input. Every quarter has flights of every day."""
        before = clients.written(bootstrap, OUTPUT)
        clients.produce(bootstrap, "flights", flights[quarter::4])
        apps.until("more output", lambda: clients.written(bootstrap, OUTPUT) > before)

    def drain() -> None:
        apps.until("all input to be committed", lambda: clients.caught_up(bootstrap, GROUP, "flights", REPARTITION))

    create_topics(bootstrap)
    start(apps, bootstrap, protocol, "first")
    feed(0)

    victim = clients.leader(cluster, CHANGELOG)
    feed(1)
    cluster.kill(victim)
    drain()
    feed(2)
    apps.stop("first", signal.SIGKILL)

    # The second instance has an empty state directory, and the killed broker catches up from a compacted log.
    windows = clients.compact(cluster, CHANGELOG)
    start(apps, bootstrap, protocol, "second")
    feed(3)
    drain()
    restored = re.findall(rf"restored (\d+) records from {CHANGELOG}", apps.log("second"))
    assert sum(map(int, restored)) == windows
    cluster.restart(victim)
    topics.wait_in_sync(cluster, CHANGELOG)
    assert clients.table(clients.read(bootstrap, OUTPUT)) == daily_delays(flights)
    (group,) = json.loads(subprocess.check_output([binary, "group", "describe", GROUP, "-b", bootstrap, "-o", "json"]))
    owned = sorted(row["topic"] for row in group["partitions"] if row["member_id"])
    assert (group["type"], owned) == (protocol, sorted(["flights", "planes", REPARTITION] * 3))


@pytest.mark.full
@pytest.mark.parametrize("count", [30_000, FLIGHTS])
@pytest.mark.parametrize("protocol", ["classic", "streams"])
def test_exactly_once_counts_each_departure_once(
    cluster: Cluster, apps: Applications, protocol: str, count: int
) -> None:
    bootstrap, flights = cluster.bootstrap, clients.flights(count)
    expected = daily_delays(flights)
    create_topics(bootstrap, output_config=clients.KEEP)
    launch = partial(start, apps, bootstrap, protocol, guarantee="exactly_once_v2")
    departures = sum(int(totals.split()[0]) for totals in expected.values())
    write = partial(clients.produce, bootstrap, "flights")
    assert clients.table(run_with_crashes(cluster, apps, launch, write, flights, OUTPUT, departures)) == expected


@pytest.mark.full
def test_a_standby_takes_over_without_restoring(cluster: Cluster, apps: Applications) -> None:
    bootstrap, flights = cluster.bootstrap, clients.flights(3_000)
    host, port = bootstrap.split(",")[0].split(":")
    admin = Client((host, int(port)))

    def coordinator() -> Message:
        return admin.call("FindCoordinator", 1, Key=GROUP)

    def stable_epoch() -> int | None:
        """Returns the group epoch once both instances have three active and three standby tasks."""
        if errors(found := coordinator()):
            return None
        (group,) = Client((found["Host"], found["Port"])).call("StreamsGroupDescribe", 0, GroupIds=[GROUP])["Groups"]
        counts = [[len(tasks(rows)) for rows in member["Assignment"].values()] for member in group["Members"]]
        return group["GroupEpoch"] if (group["GroupState"], counts) == ("Stable", [[3, 3, 0]] * 2) else None

    def process(part: int) -> None:
        clients.produce(bootstrap, "flights", flights[part::3])
        apps.until("all input to be committed", lambda: clients.caught_up(bootstrap, GROUP, "flights", REPARTITION))

    admin.succeed("IncrementalAlterConfigs", 1, **set_config(32, GROUP, "streams.num.standby.replicas", "1"))
    create_topics(bootstrap)
    for name in ("first", "second"):
        start(apps, bootstrap, "streams", name)
    epoch = apps.until("the standbys", stable_epoch)
    process(0)
    victim = coordinator()["NodeId"]
    cluster.kill(victim)
    process(1)
    cluster.restart(victim)
    admin = Client((host, int(port)))
    assert apps.until("the new coordinator", stable_epoch) == epoch
    apps.stop("first", signal.SIGKILL)
    process(2)
    assert set(re.findall(rf"restored (\d+) records from {CHANGELOG}", apps.log("second"))) == {"0"}
    assert clients.table(clients.read(bootstrap, OUTPUT)) == daily_delays(flights)


def create_topics(bootstrap: str, output_config: Mapping[str, str] = clients.COMPACT) -> None:
    for topic, config in {"flights": clients.KEEP, "planes": clients.COMPACT, OUTPUT: output_config}.items():
        topics.create(bootstrap, topic, 3, config)
    clients.produce(bootstrap, "planes", clients.planes())


def start(apps: Applications, bootstrap: str, protocol: str, name: str, guarantee: str = "at_least_once") -> None:
    """Starts an instance with an empty state directory."""
    state = apps.workspace / f"{name}-state"
    overrides = {"bootstrap.servers": bootstrap, "state.dir": state, "processing.guarantee": guarantee}
    overrides["application.server"] = f"{name}:8080"
    if protocol == "classic":
        # A static member takes its tasks back without waiting for the session timeout.
        overrides |= {"group.protocol": protocol, "main.consumer.group.instance.id": "instance-1"}
    config = apps.configure(name, "streams/streams.properties", overrides)
    apps.start_script(name, "kafka-run-class.sh", EXAMPLES / "streams/FlightDelays.java", config)


def daily_delays(flights: list[clients.Record]) -> dict[bytes, bytes]:
    """The expected output: "DAY MANUFACTURER" maps to "DEPARTURES MINUTES"."""
    built_by, delays = manufacturers(), defaultdict(list)
    for flight in (json.loads(record.value) for record in flights):
        if flight["dep_delay"] != "NA":
            key = f"{flight['time_hour'][:10]} {built_by.get(flight['tailnum'], 'UNKNOWN')}"
            delays[key].append(int(flight["dep_delay"]))
    return {key.encode(): f"{len(minutes)} {sum(minutes)}".encode() for key, minutes in delays.items()}
