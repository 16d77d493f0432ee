"""A tiered partition while its replicas and leaders change."""

import shutil

import pytest

from harness import topics
from harness.bucket.mirror import Mirror
from harness.bucket.rig import BACKUP, Rig, Site, until
from harness.bucket.topic import LATEST_TIERED, PLAIN, TIERED, Topic, await_retention
from harness.codes import Code
from harness.protocol.partition import EARLIEST, batch
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.quorum import recover, release_retention
from harness.requests import init_producer
from harness.store_proxy import Fault, StoreProxy

pytestmark = pytest.mark.full


def test_a_new_tiered_replica_copies_only_local_segments_but_has_the_producer_state(rig: Rig) -> None:
    site = rig.start()
    topic = Topic(site, TIERED, replicas=[1, 2])
    producer = site.call(topic.leader, "InitProducerId", 4, **init_producer(None))
    first = batch(["first"], producer["ProducerId"], producer["ProducerEpoch"], 0)
    assert topic.produce(first)["BaseOffset"] == 0
    written = topic.fill(8500)
    topic.settle()
    site.cli.run(f"topic reassign execute {topic.topic}:0=3 --wait 1m")
    until("broker 3 to lead", lambda: topic.leader() == 3)
    copied = site.cluster.metric(3, "kafka_server_brokertopicmetrics_replicationbytesin_total")
    assert 0 < copied < 2 << 20
    retried = topic.produce(first)
    assert (retried["ErrorCode"], retried["BaseOffset"], topic.offset()) == (Code.NONE, 0, len(written) + 1)
    assert topic.keys(start=1) == written


def test_leaders_killed_during_uploads_leave_no_offset_gap_and_no_orphaned_object(rig: Rig, proxy: StoreProxy) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    written = topic.fill(500)
    for kind in ("segment", "manifest") * 2:
        topics.wait_in_sync(site.cluster, topic.topic)
        proxy.inject(Fault.HELD, rf"^PUT .*\.{kind}")
        written += topic.fill(1000)
        until(f"the upload of a {kind}", lambda: proxy.hits)
        site.cluster.kill(leader := topic.leader())
        proxy.heal()
        written += topic.fill(1000)
        site.cluster.restart(leader)
        topic.settle()
    assert topic.keys() == written
    until(
        "the deletion of the abandoned uploads",
        lambda: len(topic.objects(rig.store, ".segment")) == site.cluster.metric_sum("ottla_remote_segments"),
    )
    site.crash()
    assert topic.keys() == written


def _lone_leader(site: Site) -> tuple[Topic, list[str]]:
    """Returns a topic on brokers 1 and 2 and its first records. Broker 2 is dead."""
    topic = Topic(site, TIERED | {"min.insync.replicas": "1"}, replicas=[1, 2])
    common = topic.fill(200)
    site.cluster.kill(2)
    return topic, common


def _elect_unclean(site: Site, topic: Topic, elected: int) -> None:
    def leads() -> bool:
        site.cli.attempt(f"topic elect-leaders {topic.topic}:0 --unclean --timeout 5s")
        found = topics.describe(site.admin, topic.topic)
        return bool(found) and found[0].leader == elected

    site.cluster.restart(elected)
    until(f"the election of broker {elected}", leads)


def test_an_uncleanly_elected_leader_behind_the_bucket_continues_at_the_buckets_end_offset(rig: Rig) -> None:
    site = rig.start()
    topic, written = _lone_leader(site)
    written += topic.fill(2300, "old")
    uploaded = topic.settle()
    site.cluster.kill(1)
    _elect_unclean(site, topic, elected=2)
    until("the end of the bucket", lambda: topic.offset() == uploaded)
    written = written[:uploaded] + topic.fill(2500, "new")
    topic.settle()
    assert topic.keys() == written
    site.cluster.restart(1)
    topics.wait_in_sync(site.cluster, topic.topic)
    site.cluster.stop(2)
    assert topic.keys() == written


def test_an_unclean_election_replaces_the_records_that_another_leader_uploaded_meanwhile(
    rig: Rig, proxy: StoreProxy
) -> None:
    site = rig.start()
    topic, written = _lone_leader(site)
    proxy.inject(Fault.UNAVAILABLE, r"^PUT .*/logs/")
    written += topic.fill(3300, "kept")
    site.cluster.kill(1)
    proxy.heal()
    _elect_unclean(site, topic, elected=2)
    topic.fill(1300, "abandoned")
    topic.settle()
    assert topic.offset(LATEST_TIERED) > 200
    site.cluster.kill(2)
    _elect_unclean(site, topic, elected=1)
    assert topic.keys() == written
    topic.settle()
    assert topic.keys() == written


def test_a_leader_that_skips_to_the_buckets_end_offset_rewrites_lost_transaction_markers(rig: Rig) -> None:
    site = rig.start(brokers=3, controllers=1)
    aborted, committed, later = (Producer(site, V2).start() for _ in range(3))
    topic, written = _lone_leader(site)
    topic.fill(100, "aborted", aborted)
    written += topic.fill(100, "committed", committed)
    topic.fill(1500, "later", later)
    aborted.abort()
    committed.commit()
    until("the upload below the open transaction", lambda: topic.offset(LATEST_TIERED) == 399)
    site.cluster.kill(1)
    _elect_unclean(site, topic, elected=2)
    until("the markers", lambda: topic.offset(committed=False) >= 402)
    site.cluster.restart(1)
    # One fetch of a mirror gets both local and tiered records, so its result depends on the transaction markers.
    here = rig.start({"ottla.remote.storage.url": None}, brokers=1)
    assert Mirror(site, here, topic).check(topic).keys() == written


def test_after_a_quorum_recovery_a_tiered_log_continues_at_the_buckets_end_offset(rig: Rig) -> None:
    site = rig.start()
    topic, cluster = Topic(site, TIERED), site.cluster
    written = topic.fill(1500)
    topic.settle()
    cluster.kill(1)
    written += topic.fill(2000)
    uploaded = topic.settle()
    cluster.kill(2, 3)
    for node in (2, 3):
        shutil.rmtree(cluster.data_dir(node))
    recover(site.cluster, 1, "--execute")
    cluster.start()
    assert topic.offset() == uploaded
    written = written[:uploaded] + topic.fill(10, "new")
    assert topic.keys() == written


@pytest.mark.parametrize(
    ("config", "before"), [(PLAIN, 0), (TIERED, 0), (TIERED, 1500)], ids=["before-tiering", "before-an-upload", "later"]
)
def test_tiered_records_are_found_again_after_the_metadata_is_restored_from_an_older_copy(
    rig: Rig, config: dict[str, str], before: int
) -> None:
    site = rig.start(brokers=1)
    topic, cluster = Topic(site, config | {"min.insync.replicas": "1"}, replicas=[1]), site.cluster
    written = topic.fill(before)
    if before:
        topic.settle()
    cluster.stop(1)
    metadata, copy = cluster.data_dir(1) / "__cluster_metadata", cluster.directory / "copy"
    shutil.copytree(metadata, copy)
    cluster.start()
    topic.configure(TIERED)
    written += topic.fill(3500)
    topic.settle()
    cluster.stop(1)
    shutil.rmtree(metadata)
    copy.rename(metadata)
    recover(site.cluster, 1, "--execute")
    cluster.start()
    until("the history", lambda: topic.offset(EARLIEST) == 0)
    topic.configure(TIERED)
    release_retention(cluster)
    written += topic.fill(2000)
    topic.settle()
    await_retention(site)
    assert topic.keys() == written


def test_importing_a_stray_without_its_tiered_segments_needs_an_explicit_config(rig: Rig) -> None:
    site = rig.start(brokers=1)
    (cluster := site.cluster).stop(1)
    metadata, copy = cluster.data_dir(1) / "__cluster_metadata", cluster.directory / "copy"
    shutil.copytree(metadata, copy)
    cluster.start()
    topic = Topic(site, TIERED)
    written, first = topic.fill(2500), topic.settle()
    cluster.stop(1)
    shutil.rmtree(metadata)
    copy.rename(metadata)
    recover(site.cluster, 1, "--execute")
    cluster.start()
    until("the stray", lambda: site.cli.json("stray list"))
    assert "only in the bucket" in site.cli.run(f"stray import {topic.topic} --execute", code=1).err
    site.cli.run(f"stray import {topic.topic} --execute --config remote.log.delete.on.disable=true")
    assert topic.keys() == written[first:]


@pytest.mark.parametrize("deleted", [0, 20])
def test_controllers_with_metadata_from_the_middle_of_a_restore_do_not_repeat_the_restore(
    rig: Rig, proxy: StoreProxy, deleted: int
) -> None:
    site = rig.start(BACKUP, brokers=1)
    written = (topic := Topic(site)).fill(10)
    rig.next_point()
    site.destroy()
    proxy.inject(Fault.HELD, "^GET [^?]*/tails/")
    (cluster := rig.define(rig.restoring(), brokers=1)).start_node(1)
    until("a download", lambda: proxy.hits)
    cluster.kill(1)
    proxy.heal()
    metadata, copy = cluster.data_dir(1) / "__cluster_metadata", cluster.directory / "copy"
    shutil.copytree(metadata, copy)
    cluster.start()
    topic = topic.at(site := Site(cluster))
    written += topic.fill(10, "new")
    topic.delete_records(deleted)
    cluster.stop(1)
    shutil.rmtree(metadata)
    copy.rename(metadata)
    recover(site.cluster, 1, "--execute")
    cluster.start()
    assert (topic.keys(), topic.offset()) == (written[deleted:], 20)
