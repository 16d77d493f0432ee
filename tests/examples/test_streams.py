"""Kafka Streams: streams/FlightDelays.java equals an offline computation after a broker and the application crash."""

import re
import signal
from collections.abc import Callable
from functools import partial

import pytest

from examples.exactly_once import run_with_crashes
from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.cluster import Cluster
from harness.codec import Client, Message, errors
from harness.flights import inputs
from harness.flights.data import FLIGHTS
from harness.flights.flight_delays import CHANGELOG, GROUP, OUTPUT, REPARTITION, create_topics, daily_delays, start
from harness.protocol.streams_group import tasks
from harness.requests import set_config

pytestmark = [pytest.mark.kafka_home, pytest.mark.timeout(900)]


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    """In a streams group, a killed instance keeps its tasks until its session ends."""
    times = {"session.timeout.ms": "10000", "heartbeat.interval.ms": "1000"}
    return start_cluster({f"group.streams.{bound}{key}": ms for key, ms in times.items() for bound in ("", "min.")})


@pytest.mark.parametrize(("protocol", "count"), [
    ("classic", 6_000), pytest.param("streams", 6_000, marks=pytest.mark.full),
    pytest.param("classic", FLIGHTS, marks=pytest.mark.long),
])
def test_kafka_streams_results_equal_an_offline_computation_after_crashes(
    cluster: Cluster, apps: Applications, protocol: str, count: int
) -> None:
    bootstrap, flights = cluster.bootstrap, inputs.flights(count)

    def feed(quarter: int) -> None:
        """Returns when the application has begun to process this input. Every quarter has flights of every day."""
        before = librdkafka.written(bootstrap, OUTPUT)
        librdkafka.produce(bootstrap, "flights", flights[quarter::4])
        apps.until("more output", lambda: librdkafka.written(bootstrap, OUTPUT) > before)

    def drain() -> None:
        apps.until("all input to be committed", lambda: librdkafka.caught_up(bootstrap, GROUP, "flights", REPARTITION))

    create_topics(bootstrap)
    start(apps, bootstrap, protocol, "first")
    feed(0)

    victim = librdkafka.leader(cluster, CHANGELOG)
    feed(1)
    cluster.kill(victim)
    drain()
    feed(2)
    apps.stop("first", signal.SIGKILL)

    # The second instance has an empty state directory, and the killed broker catches up from a compacted log.
    windows = librdkafka.compact(cluster, CHANGELOG)
    start(apps, bootstrap, protocol, "second")
    feed(3)
    drain()
    restored = re.findall(rf"restored (\d+) records from {CHANGELOG}", apps.log("second"))
    assert sum(map(int, restored)) == windows
    cluster.restart(victim)
    topics.wait_in_sync(cluster, CHANGELOG)
    assert librdkafka.table(librdkafka.read(bootstrap, OUTPUT)) == daily_delays(flights)
    (group,) = cluster.cli.json("group describe", GROUP)
    owned = sorted(row["topic"] for row in group["partitions"] if row["member_id"])
    assert (group["type"], owned) == (protocol, sorted(["flights", "planes", REPARTITION] * 3))


@pytest.mark.full
@pytest.mark.parametrize("count", [30_000, pytest.param(FLIGHTS, marks=pytest.mark.long)])
@pytest.mark.parametrize("protocol", ["classic", "streams"])
def test_exactly_once_counts_each_departure_once(
    cluster: Cluster, apps: Applications, protocol: str, count: int
) -> None:
    bootstrap, flights = cluster.bootstrap, inputs.flights(count)
    expected = daily_delays(flights)
    create_topics(bootstrap, output_config=inputs.KEEP)
    launch = partial(start, apps, bootstrap, protocol, guarantee="exactly_once_v2")
    departures = sum(int(totals.split()[0]) for totals in expected.values())
    write = partial(librdkafka.produce, bootstrap, "flights")
    assert librdkafka.table(run_with_crashes(cluster, apps, launch, write, flights, OUTPUT, departures)) == expected


@pytest.mark.full
def test_a_streams_standby_task_takes_over_without_restoring_its_state(cluster: Cluster, apps: Applications) -> None:
    bootstrap, flights = cluster.bootstrap, inputs.flights(3_000)
    admin = Client(cluster.address(1))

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
        librdkafka.produce(bootstrap, "flights", flights[part::3])
        apps.until("all input to be committed", lambda: librdkafka.caught_up(bootstrap, GROUP, "flights", REPARTITION))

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
    admin = Client(cluster.address(1))
    assert apps.until("the new coordinator", stable_epoch) == epoch
    apps.stop("first", signal.SIGKILL)
    process(2)
    assert set(re.findall(rf"restored (\d+) records from {CHANGELOG}", apps.log("second"))) == {"0"}
    assert librdkafka.table(librdkafka.read(bootstrap, OUTPUT)) == daily_delays(flights)
