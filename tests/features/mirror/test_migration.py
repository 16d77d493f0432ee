"""Applications move from three Kafka nodes to Ottla with only a new bootstrap address, and their results are exact."""

import itertools
import sys
from collections.abc import Callable

import pytest

from features.mirror.rig import KAFKA, Start, consume
from harness import topics, waiting
from harness.bucket import transfers
from harness.bucket.mirror import Mirror
from harness.bucket.rig import BACKUP, Rig, Site, until
from harness.bucket.topic import EARLIEST_LOCAL, TIERED, Topic
from harness.bucket.transfer_checks import check_transfers, commit_times
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.flights import flight_delays, inputs
from harness.protocol.producer import Producer
from harness.protocol.queues import create_group
from harness.protocol.versions import V2
from harness.store_proxy import Fault, StoreProxy

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.timeout(1500)]

_OUTPUT, _WORKERS = flight_delays.OUTPUT, range(transfers.WORKERS)


class _Count:
    """The exactly-once Streams application that counts flights. It has committed output when this returns."""

    def __init__(self, apps: Applications, site: Site) -> None:
        self.apps, self.site, self.fed, self._flights = apps, site, 0, itertools.cycle(inputs.flights(6_000))
        flight_delays.create_topics(site.bootstrap, output_config=inputs.KEEP)
        flight_delays.start(apps, site.bootstrap, "classic", "before", "exactly_once_v2")
        self.feed_until("committed output", lambda: librdkafka.read(site.bootstrap, _OUTPUT))

    def feed(self) -> None:
        librdkafka.produce(self.site.bootstrap, "flights", itertools.islice(self._flights, 50))
        self.fed += 50

    def feed_until(self, what: str, condition: Callable[[], object]) -> None:
        self.apps.until(what, lambda: self.feed() or condition())

    def wait_for_output(self) -> None:
        committed = len(librdkafka.read(self.site.bootstrap, _OUTPUT))
        self.feed_until("more output", lambda: len(librdkafka.read(self.site.bootstrap, _OUTPUT)) > committed)

    def survive_kill(self, side: Site, node: int) -> None:
        """Goes on counting while a node is killed, and until it is in sync again."""
        self.feed()
        side.cluster.kill(node)
        self.wait_for_output()
        side.cluster.start_node(node)
        self.feed_until(f"node {node}", lambda: side.cluster.is_serving(node))
        for topic in until("the topics", lambda: topics.describe_all(side.admin)):
            topics.wait_in_sync(side.cluster, topic)

    def finish(self, site: Site) -> int:
        """Starts the application on `site`, checks that it counts each flight there once, and returns their number."""
        self.site, bootstrap = site, site.bootstrap
        until("the copied output", lambda: librdkafka.read(bootstrap, _OUTPUT))
        flight_delays.start(self.apps, bootstrap, "classic", "after", "exactly_once_v2")
        self.feed()
        flights = [librdkafka.Record(it.key(), it.value()) for it in librdkafka.read(bootstrap, "flights")]
        expected = flight_delays.daily_delays(flights)
        departures = sum(int(totals.split()[0]) for totals in expected.values())
        self.apps.until("all output", lambda: len(librdkafka.read(bootstrap, _OUTPUT)) >= departures)
        self.apps.stop("after")
        committed = librdkafka.read(bootstrap, _OUTPUT)
        assert (len(committed), librdkafka.table(committed)) == (departures, expected)
        return len(flights)


def _catch_up(mirror: Mirror) -> Mirror:
    """Like `Mirror.wait`, but accepts that Streams purges its repartition topic ahead of a mirror that lags."""

    def attempt() -> bool:
        if gaps := [it for it in mirror.status()["problems"] if "accept-gaps" in it]:
            assert all("-repartition" in it for it in gaps), gaps
            mirror.run("accept-gaps")
        return mirror.here.cli.attempt(f"mirror status {mirror.name} --wait=25s").code == 0

    waiting.until("the mirror to catch up", 100, attempt)
    return mirror


def test_a_planned_migration_from_kafka_is_exact_under_load_and_failures(start: Start, apps: Applications) -> None:
    source, here = start(KAFKA), start()
    count, jobs = _Count(apps, source), Topic(source)
    prices = Topic(source, librdkafka.COMPACT | {"max.compaction.lag.ms": "200"})
    groups = {"classic": "classic", "consumer": "consumer", "share": create_group(source)}
    written, done = [], {kind: [] for kind in groups}

    def write(site: Site) -> None:
        values = [f"job-{len(written) + it}" for it in range(20)]
        librdkafka.produce(site.bootstrap, jobs.topic, (librdkafka.Record(None, it.encode()) for it in values))
        written.extend(values)
        librdkafka.produce(site.bootstrap, prices.topic, [librdkafka.Record(b"price", values[-1].encode())])

    def work(site: Site, lag: int = 5) -> None:
        write(site)
        for kind, group in groups.items():
            done[kind] += consume(site, kind, group, jobs.topic, len(written) - lag - len(done[kind]))

    work(source)
    work(source)
    prices.compact_until("a gap", lambda: "job-19" not in prices.read())
    mirror = Mirror(source, here)
    for node, side in itertools.product((1, 2), (source, here)):
        count.survive_kill(side, node)
        work(source)
    write(source)
    count.feed()
    apps.stop("before")
    _catch_up(mirror).promote()
    source.kill()

    assert librdkafka.table(librdkafka.read(here.bootstrap, prices.topic))[b"price"] == written[-1].encode()
    work(here, lag=0)
    assert {kind: sorted(values) for kind, values in done.items()} == dict.fromkeys(groups, sorted(written))
    assert count.finish(here) == count.fed


@pytest.mark.parametrize("number", [0, 1, *(pytest.param(it, marks=pytest.mark.long) for it in range(2, 10))])
def test_a_forced_migration_is_exact_after_kafka_dies_during_a_transaction(
    start: Start, apps: Applications, number: int
) -> None:
    source, here = start(KAFKA), start()

    def commits(side: str) -> list[int]:
        return [len(commit_times(apps, f"{side}-{it}")) for it in _WORKERS]

    def transfer(side: str, site: Site) -> None:
        for worker in _WORKERS:
            apps.start(f"{side}-{worker}", sys.executable, "-m", transfers.__name__, site.bootstrap, str(worker))
        apps.until("transfers", lambda: min(commits(side)) >= 5)

    for name in (transfers.ORDERS, transfers.DEBITS, transfers.CREDITS):
        topics.create(source.bootstrap, name, transfers.WORKERS)
    count, debits = _Count(apps, source), Topic(source, topic=transfers.DEBITS)
    transfer("source", source)
    mirror, safe = Mirror(source, here), commits("source")
    _catch_up(mirror)
    # Varies the time between the last consistent cut and the loss of the source cluster.
    more = sum(commits("source")) + 10 + 7 * number
    count.feed_until("more transfers", lambda: sum(commits("source")) >= more)
    until("an open transaction", lambda: any(it["CurrentTxnStartOffset"] >= 0 for it in debits.producers()))
    source.kill()
    apps.close()
    mirror.promote("--force")

    moved = check_transfers(here)
    print(f"{sum(moved)} of {sum(commits('source'))} transfers have moved")
    assert all(now >= least for now, least in zip(moved, safe, strict=True)), (moved, safe)
    transfer("target", here)
    apps.close()
    for worker in _WORKERS:  # Aborts the worker's last transaction.
        Producer(here, V2, f"worker-{worker}").start()
    assert sum(check_transfers(here)) >= sum(moved) + sum(commits("target"))
    count.finish(here)


def test_data_migrated_into_a_tiered_cluster_survives_the_loss_of_all_disks(
    start: Start, rig: Rig, proxy: StoreProxy, apps: Applications
) -> None:
    source, here = start(KAFKA), rig.start(BACKUP)
    count, mirror = _Count(apps, source), _catch_up(Mirror(source, here))
    names = [name for name in topics.describe_all(here.admin) if not name.startswith("__")]
    for name in names:
        topics.configure(here.bootstrap, name, TIERED | {"segment.ms": "1000"})

    count.survive_kill(source, 1)
    count.survive_kill(here, 1)
    proxy.inject(Fault.DOWN)
    count.survive_kill(here, 2)
    proxy.heal()
    apps.stop("before")
    _catch_up(mirror).promote()
    source.kill()

    count.site = here
    flight_delays.start(apps, here.bootstrap, "classic", "moved", "exactly_once_v2")
    count.wait_for_output()
    proxy.inject(Fault.DOWN)
    count.feed_until("the outage to show", lambda: here.cluster.metric_sum("ottla_remote_up") < 3)
    proxy.heal()
    count.survive_kill(here, 3)
    count.survive_kill(here, 1)
    counts = next(name for name in names if name.endswith("-changelog") and "planes" not in name)
    for name in ("flights", _OUTPUT, counts):
        count.feed_until(f"{name} to leave the disks", lambda: Topic(here, topic=name).offset(EARLIEST_LOCAL) > 0)
    safe, points = count.fed, len(rig.points())
    count.feed_until("restore points under load", lambda: len(rig.points()) >= points + 3)
    here.destroy()
    apps.close()

    rig.backup("verify")
    before = count.fed
    restored = count.finish(rig.start(rig.restoring())) - (count.fed - before)
    print(f"{restored} of {before} flights were restored")
    assert safe <= restored <= before
