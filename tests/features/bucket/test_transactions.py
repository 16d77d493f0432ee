"""After the loss of all disks, every transaction is restored whole or not at all."""

import itertools
import random
import sys
import time

import pytest

from harness import topics
from harness.bucket import transfers
from harness.bucket.rig import BACKUP, INTERVAL_MS, Rig, on, until
from harness.bucket.topic import PLAIN, Topic
from harness.bucket.transfer_checks import check_transfers, commit_times
from harness.bucket.transfers import CREDITS, DEBITS, ORDERS, WORKERS
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.codes import Code
from harness.flights import flight_delays, inputs
from harness.protocol.partition import GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V1, V2, Versions
from harness.stores import MINIO, SERVERS

pytestmark = pytest.mark.full

_FENCED = (Code.PRODUCER_FENCED, Code.INVALID_PRODUCER_EPOCH, Code.INVALID_PRODUCER_ID_MAPPING)


@on(*SERVERS)
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("rounds", [3, pytest.param(20, marks=pytest.mark.long)])
def test_transactional_transfers_are_whole_or_absent_after_every_restore(
    rig: Rig, apps: Applications, rounds: int
) -> None:
    site = rig.start(BACKUP)
    tiered = {"remote.storage.enable": "true", "segment.ms": "1000", "local.retention.ms": "1000"}
    for name, config in {ORDERS: {}, DEBITS: tiered, CREDITS: {}}.items():
        topics.create(site.bootstrap, name, WORKERS, config)
    restored = [0] * WORKERS
    for number in range(rounds):
        names = [f"worker-{worker}-round-{number}" for worker in range(WORKERS)]
        for worker, name in enumerate(names):
            apps.start(name, sys.executable, "-m", transfers.__name__, site.bootstrap, str(worker))
        apps.until("transfers", lambda: all(len(commit_times(apps, name)) >= 10 for name in names))
        rig.next_point(4)
        # Varies the moment within a round at which the cluster dies.
        more = len(commit_times(apps, names[0])) + random.randrange(1, 20)
        until("more transfers", lambda: len(commit_times(apps, names[0])) >= more)
        killed_ms = time.time() * 1000
        site.destroy()
        apps.close()

        points, earlier = rig.points(), number % 3 == 1
        at = len(points) - (3 if earlier else 1)
        site = rig.start(rig.restoring(point=points[at] if earlier else None))
        before, restored = restored, check_transfers(site)
        lost = 0
        for name, first, count in zip(names, before, restored, strict=True):
            times = commit_times(apps, name)
            lost += max(0, first + len(times) - count)
            assert count >= first + sum(ms < points[at - 1].time_ms for ms in times), "lost more than two rounds"
            if earlier:  # One more transfer may have committed without having been printed.
                assert count <= first + sum(ms <= points[at + 1].time_ms for ms in times) + 1, "a later point"
        age = (killed_ms - points[at].time_ms) / INTERVAL_MS
        which = "an earlier" if earlier else "the newest"
        print(f"round {number}: {sum(restored)} transfers, {lost} lost; {which} point was {age:.1f} intervals old")


@on(MINIO)
@pytest.mark.kafka_home
@pytest.mark.timeout(900)
def test_an_exactly_once_streams_count_is_exact_after_a_restore(rig: Rig, apps: Applications) -> None:
    site, flights, output = rig.start(BACKUP), itertools.cycle(inputs.flights(6_000)), flight_delays.OUTPUT

    def feed() -> None:
        librdkafka.produce(site.bootstrap, "flights", itertools.islice(flights, 100))

    flight_delays.create_topics(site.bootstrap, output_config=inputs.KEEP)
    flight_delays.start(apps, site.bootstrap, "classic", "first", "exactly_once_v2")
    apps.until("committed output", lambda: feed() or librdkafka.read(site.bootstrap, output))
    points = len(rig.points())
    until("restore points under load", lambda: feed() or len(rig.points()) >= points + 4)
    site.destroy()
    apps.close()

    site = rig.start(rig.restoring())
    until("the restored output", lambda: librdkafka.read(site.bootstrap, output))
    flight_delays.start(apps, site.bootstrap, "classic", "second", "exactly_once_v2")
    feed()
    survived = [librdkafka.Record(it.key(), it.value()) for it in librdkafka.read(site.bootstrap, "flights")]
    expected = flight_delays.daily_delays(survived)
    departures = sum(int(totals.split()[0]) for totals in expected.values())
    apps.until("all output", lambda: len(librdkafka.read(site.bootstrap, output)) >= departures)
    apps.stop("second")
    committed = librdkafka.read(site.bootstrap, output)
    assert (len(committed), librdkafka.table(committed)) == (departures, expected)


@pytest.mark.parametrize("versions", [V1, V2], ids=["v1", "v2"])
def test_after_a_restore_old_producers_are_fenced_and_no_producer_id_is_reused(rig: Rig, versions: Versions) -> None:
    site = rig.start(BACKUP)
    topic = Topic(site, PLAIN)
    group, idle, busy = GroupOffset(topic), Producer(site, versions).start(), Producer(site, versions).start()
    committed = topic.fill(10, "committed", idle)
    idle.send_offset(group, 5)
    idle.commit()
    topic.fill(10, "open", busy)
    busy.send_offset(group, 7)
    point = rig.next_point()
    # The restore point contains neither this producer epoch nor these producer ids.
    later = idle.successor()
    used = {it.producer_id for it in (idle, busy, *(Producer(site, versions).start() for _ in range(6)))}
    site.destroy()

    site = rig.start(rig.restoring(point=point))
    topic = topic.at(site)
    topic.wait_stable()
    assert busy.copy(brokers=site).end_txn(commit=True) in _FENCED
    for old in (idle, later):
        assert old.copy(brokers=site).add_offsets(GroupOffset(topic, group.group)) in _FENCED
    assert (topic.keys(), GroupOffset(topic, group.group).stable()) == (committed, 5)
    started = [old.copy(brokers=site).successor() for old in (idle, busy)] + [Producer(site, versions).start()]
    for producer in started:
        assert producer.producer_id > max(used)
        committed += topic.fill(10, "new", producer)
        producer.commit()
    assert topic.keys() == committed
