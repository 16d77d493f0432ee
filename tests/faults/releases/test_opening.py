"""This build opens the directories of every release that has a level, with everything in them."""

import time

import pytest

from faults.releases import state
from faults.releases.archive import BUCKET, WRITTEN_AT_S, Archive, ReleaseCluster, archives
from faults.releases.checks import assert_opened_whole, assert_whole
from faults.releases.workload import BEHIND_OPEN, OPEN, OPEN_GROUP, OPEN_OFFSET, ORDERS, PAYMENTS, Identity, encode
from harness import topics
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.levels import FINALIZED, OLDEST, SUPPORTED, gauge
from harness.protocol.partition import GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.releases import COMMITS, PREVIOUS
from harness.shim import Shim

ARCHIVES = [archive for archive in archives() if archive.level]
STOPPED = [archive for archive in ARCHIVES if archive.case == "stop"]
_DECADE_S = 3653 * 86_400


def test_every_release_has_its_directories() -> None:
    assert PREVIOUS in COMMITS
    assert {archive.release: archive.expected["commit"] for archive in archives()} == COMMITS


@pytest.mark.parametrize("archive", ARCHIVES, ids=str)
def test_the_directories_open_whole_and_take_new_writes(unpacked: ReleaseCluster, archive: Archive) -> None:
    unpacked.start()
    assert_opened_whole(unpacked, archive)

    site = Site(unpacked)
    _repeat_the_idempotent_batch(site, archive)
    _commit_the_open_transaction(site, archive)
    _append_to_every_partition(site, archive)
    if archive.case == "stop" and archive.level >= OLDEST:
        unpacked.cli.run("cluster upgrade")
        until("the newest level", lambda: gauge(unpacked, 1, FINALIZED) == gauge(unpacked, 1, SUPPORTED))
    written = state.observe(site)
    unpacked.stop_all() if archive.case == "kill" else unpacked.kill(*unpacked.node_ids)
    unpacked.start()
    assert_whole(unpacked, written)


@pytest.mark.full
@pytest.mark.parametrize("archive", STOPPED, ids=str)
def test_ten_years_later_the_open_transaction_is_aborted_and_all_records_are_there(
    unpacked: ReleaseCluster, archive: Archive
) -> None:
    shim = Shim(unpacked.directory, unpacked.directory / "nothing")
    shim.plan(f"clock={WRITTEN_AT_S + _DECADE_S - int(time.time())}")
    unpacked.launch = dict.fromkeys(unpacked.node_ids, shim.launch)
    unpacked.start()
    site = Site(unpacked)
    Topic(site, topic=PAYMENTS).wait_stable()
    unpacked.cli.run("cluster health --wait 1m")
    for name, partition in _partitions(site, archive).items():
        found, expected = state.partition_state(partition), archive.expected["state"]["partitions"][name]
        assert found["read_uncommitted"] == expected["read_uncommitted"]
        # The last record of that topic was hidden only because it is behind the open transaction.
        hidden = expected["hidden from read_committed"]
        assert found["hidden from read_committed"] == (hidden[:-1] if partition.topic == PAYMENTS else hidden)


@pytest.mark.full
@pytest.mark.parametrize("archive", [it for it in STOPPED if "tiered" in it.expected["state"]["topics"]], ids=str)
def test_empty_nodes_restore_the_backup_of_the_release(unpacked: ReleaseCluster, archive: Archive) -> None:
    for node in unpacked.node_ids:
        restore = {"ottla.restore.url": (unpacked.directory / BUCKET).as_uri(), "ottla.restore.mode": "takeover"}
        unpacked.reconfigure(node, restore | {"log.dirs": str(unpacked.directory / f"empty-{node}")})
    unpacked.start()
    site = Site(unpacked)
    for topic in archive.expected["state"]["topics"]:
        topics.wait_in_sync(unpacked, topic)
    found, expected = state.observe(site), archive.expected["state"]
    for part in ("acls", "quotas", "users", "schemas"):
        assert found[part] == expected[part]
    assert found["groups"]["classic"]["offsets"] == expected["groups"]["classic"]["offsets"]
    for name, partition in expected["partitions"].items():
        # Only these records are younger than the restore point that the archive must have.
        older = [it for it in partition["read_uncommitted"] if it.split()[2] not in (OPEN, "behind", "last")]
        assert found["partitions"][name]["read_uncommitted"][: len(older)] == older


def _partitions(site: Site, archive: Archive) -> dict[str, Topic]:
    names = (name.rpartition("-") for name in archive.expected["state"]["partitions"])
    return {f"{topic}-{index}": Topic(site, topic=topic, index=int(index)) for topic, _, index in names}


def _repeat_the_idempotent_batch(site: Site, archive: Archive) -> None:
    fields = dict(archive.expected["producers"]["idempotent"])
    offset = fields.pop("offset")
    batch = encode([("idempotent", "once")], WRITTEN_AT_S, Identity(**fields))
    response = Topic(site, topic=ORDERS, index=2).produce(batch)
    assert (response["ErrorCode"], response["BaseOffset"]) == (0, offset)


def _commit_the_open_transaction(site: Site, archive: Archive) -> None:
    identity, payments = Identity(**archive.expected["producers"][OPEN]), Topic(site, topic=PAYMENTS)
    before, offset = payments.read(), GroupOffset(payments, OPEN_GROUP)
    assert offset.fetch() == "UNSTABLE_OFFSET_COMMIT"
    producer = Producer(site, V2, OPEN, producer_id=identity.producer_id, epoch=identity.epoch)
    producer.send(payments, "resumed", sequence=identity.sequence)
    producer.commit()
    payments.wait_stable()
    assert payments.read() == [*before, "open", "open", BEHIND_OPEN, "resumed"]
    assert offset.stable() == OPEN_OFFSET


def _append_to_every_partition(site: Site, archive: Archive) -> None:
    for partition in _partitions(site, archive).values():
        end = partition.offset()
        partition.append("new")
        assert partition.read(end) == ["new"]
