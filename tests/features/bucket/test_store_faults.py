"""An object store that is slow, unreachable, inconsistent, damaged or owned by another cluster."""

import re
import shutil
from pathlib import Path

import pytest

from harness import http, waiting
from harness.bucket.rig import BACKUP, Rig, Site, accept_disks, until
from harness.bucket.topic import EARLIEST_LOCAL, LATEST_TIERED, PLAIN, TIERED, Topic, await_retention
from harness.codes import Code
from harness.store_proxy import Fault, StoreProxy
from harness.stores import SECRET_KEY, Directory

pytestmark = pytest.mark.full


@pytest.mark.parametrize(("fault", "matching"), [
    pytest.param(Fault.DOWN, "", id="down"),
    pytest.param(Fault.UNAVAILABLE, "", id="503"),
    pytest.param(Fault.HELD, "^PUT", id="silent"),
    pytest.param(Fault.DROPPED, r"^PUT .*\.segment", id="drops-segments"),
    pytest.param(Fault.DROPPED, r"^PUT .*\.manifest", id="drops-manifests"),
])
def test_producers_go_on_and_nothing_local_is_deleted_while_uploads_fail(
    rig: Rig, proxy: StoreProxy, fault: Fault, matching: str
) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    written = topic.fill(1500)
    seam = topic.settle()
    proxy.inject(fault, matching)
    written += topic.fill(3000)
    until("a failed request", lambda: proxy.hits)
    await_retention(site)
    assert topic.offset(EARLIEST_LOCAL) == seam
    assert topic.keys(start=seam) == written[seam:]
    until("the lag in the metrics", lambda: site.cluster.metric_sum("ottla_remote_copy_lag_records") >= 3000)
    proxy.heal()
    topic.settle()
    site.crash()
    assert topic.keys() == written


def test_an_object_store_outage_is_reported_without_revealing_the_secret_key(rig: Rig, proxy: StoreProxy) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    site.cli.run("cluster health --wait 1m")
    proxy.inject(Fault.UNAVAILABLE)
    topic.fill(1500)
    until("the failure in the metrics", lambda: site.cluster.metric_sum("ottla_remote_errors_total"))
    until("a failing health check", lambda: site.cli.attempt("cluster health").code != 0)
    proxy.heal()
    topic.settle()
    site.cli.run("cluster health --wait 1m")
    resource = dict(ResourceType=4, ResourceName="1", ConfigurationKeys=None)
    configs = str(site.send(1, "DescribeConfigs", 4, Resources=[resource], IncludeSynonyms=True))
    assert "ottla.remote.storage.url" in configs
    page = http.get(site.cluster.nodes[1].http, "/metrics", 30)[1]
    shown = dict(logs=site.cluster.logs(), configs=configs, metrics=page)
    assert [place for place, text in shown.items() if SECRET_KEY in text] == []


@pytest.mark.parametrize("folder", ["owners", "logs"])
def test_an_upload_whose_response_is_lost_does_no_harm(rig: Rig, proxy: StoreProxy, folder: str) -> None:
    proxy.inject(Fault.LOST_REPLY, f"^PUT .*/{folder}/", times=1 if folder == "owners" else 3)
    site = rig.start()
    topic = Topic(site, TIERED)
    written = topic.fill(3500)
    topic.settle()
    assert proxy.hits
    site.crash()
    assert topic.keys() == written


def test_consumers_make_progress_although_a_download_takes_longer_than_the_fetch_wait(
    rig: Rig, proxy: StoreProxy
) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    written = topic.fill(3500)
    topic.settle()
    site.crash()
    proxy.inject(Fault.SLOW, "^GET .*/logs/")
    assert topic.keys() == written
    assert proxy.hits


@pytest.mark.parametrize("damage", ["corrupt", "delete"])
def test_a_damaged_object_is_reported_and_fails_only_fetches_of_its_offsets(rig: Rig, damage: str) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    written = topic.fill(1500)
    intact = topic.settle()
    (name,) = topic.objects(rig.store, ".segment")
    written += topic.fill(2000)
    topic.settle()
    site.kill()
    getattr(rig.store, damage)(name)
    site.cluster.start()
    until("the error", lambda: topic.try_fetch(intact // 2)["ErrorCode"] == Code.KAFKA_STORAGE_ERROR)
    until("the object's name in a log", lambda: name in site.cluster.logs())
    assert topic.keys(start=intact) == written[intact:]
    topic.delete_records(intact)
    assert topic.keys() == written[intact:]


def test_an_object_store_that_ignores_conditional_writes_is_refused(rig: Rig, proxy: StoreProxy) -> None:
    proxy.inject(Fault.UNCONDITIONAL)
    log = rig.refusal()
    assert "ignores conditional writes" in log
    assert SECRET_KEY not in log


def test_a_second_cluster_cannot_use_the_same_bucket(rig: Rig) -> None:
    first = rig.start()
    until("the owner", lambda: rig.store.names("owners/"))
    first.kill()
    before = rig.store.digests()
    assert "belongs to another cluster" in rig.refusal()
    assert rig.store.digests() == before


def test_retention_bytes_is_enforced_while_the_object_store_is_down(rig: Rig, proxy: StoreProxy) -> None:
    site = rig.start()
    topic = Topic(site, TIERED | {"retention.bytes": str(3 << 20)})
    topic.fill(1500)
    seam = topic.settle()
    proxy.inject(Fault.DOWN)
    site.crash()
    topic.fill(6000)
    until("the deletion of local records", lambda: topic.offset(EARLIEST_LOCAL) > seam)


def test_brokers_configured_with_different_buckets_write_backups_to_only_one(rig: Rig, workspace: Path) -> None:
    cluster, other = rig.define(BACKUP), Directory(workspace / "not-mounted")
    cluster.reconfigure(1, other.settings)
    cluster.start()
    site = Site(cluster)
    topic = Topic(site, PLAIN)
    written = topic.fill(10)
    until("the claim of broker 1", lambda: other.names("owners/"))
    assert site.cli.attempt("cluster health").code != 0
    cluster.stop(1)
    rig.next_point()
    cluster.restart(1)
    until("brokers 2 and 3 to stop writing", lambda: site.cluster.metric_sum("ottla_remote_up") <= 1)
    assert site.cli.attempt("cluster health").code != 0
    assert not other.names("points/")
    site.destroy()
    assert topic.at(rig.start(rig.restoring())).keys() == written


def test_a_cluster_on_cloned_disks_does_not_take_the_bucket_from_the_original(rig: Rig) -> None:
    settings = BACKUP | {"ottla.backup.retention.ms": "1000"}
    copy, moved = rig.start(settings, brokers=1), rig.define(settings, brokers=1)
    topic = Topic(copy, TIERED | {"min.insync.replicas": "1"}, replicas=[1])
    written = topic.fill(1500)
    topic.settle()
    copy.cluster.stop(1)
    # The original goes on at an address that the copy does not know, as if in another network.
    shutil.copytree(copy.cluster.data_dir(1), moved.data_dir(1), dirs_exist_ok=True)
    moved.start()
    topic = topic.at(site := Site(moved))
    rig.next_point()
    written += topic.fill(2500)
    topic.settle()
    copy.cluster.start()
    topic.at(copy).fill(2500, "copy")
    until("the copy to notice", lambda: "has the same ownership record" in copy.cluster.logs())
    assert copy.cli.attempt("cluster health").code != 0
    rig.next_point(6)
    site.cli.run("cluster health --wait 1m")
    copy.kill()
    site.crash()
    assert topic.keys() == written


def test_a_start_on_outdated_disks_deletes_no_object_that_the_current_disks_need(rig: Rig) -> None:
    site = rig.start(brokers=1)
    topic, cluster = Topic(site, TIERED | {"min.insync.replicas": "1"}, replicas=[1]), site.cluster
    disk, old, right = cluster.data_dir(1), cluster.directory / "old", cluster.directory / "right"
    written = topic.fill(1500)
    topic.settle()
    cluster.stop(1)
    shutil.copytree(disk, old)
    cluster.start()
    written += topic.fill(3500)
    topic.settle()
    heartbeats = rig.store.names("heartbeats/")
    until("a heartbeat", lambda: set(rig.store.names("heartbeats/")) - set(heartbeats))
    cluster.stop(1)
    disk.rename(right)
    old.rename(disk)
    cluster.start()
    topic.fill(2500, "wrong")
    topic.settle()
    until("the refusal to delete", lambda: re.search('task="?deletion.*another copy', site.cluster.logs()))
    assert site.cli.attempt("cluster health").code != 0

    cluster.stop(1)
    shutil.rmtree(disk)
    right.rename(disk)
    cluster.start()
    assert topic.keys() == written
    accept_disks(rig, site)
    written += topic.fill(1500)
    until("the deletion of the other records", lambda: not rig.store.holds(b"wrong"))
    site.crash()
    assert topic.keys() == written


@pytest.mark.parametrize("lost", ["tails/", ".segment", ".manifest"])
def test_lost_objects_are_uploaded_again_while_the_brokers_have_their_records(rig: Rig, lost: str) -> None:
    site = rig.start(BACKUP)
    topic = Topic(site, PLAIN)
    written = topic.fill(2500)
    until("the segments", lambda: topic.offset(LATEST_TIERED) >= 1_999)
    rig.next_point()
    for name in rig.store.names():
        if lost in name:
            rig.store.delete(name)
    until("new objects", lambda: any(lost in name for name in rig.store.names()))
    until("the segments", lambda: topic.offset(LATEST_TIERED) >= 1_999)
    rig.next_point()
    site.destroy()
    assert topic.at(rig.start(rig.restoring())).keys() == written


@pytest.mark.parametrize("kind", ["tails/", ".segment", ".manifest"])
def test_objects_truncated_to_zero_bytes_are_uploaded_again(rig: Rig, kind: str) -> None:
    site = rig.start(BACKUP, brokers=1)
    topic = Topic(site, PLAIN)
    written = topic.fill(2500)
    until("the segments", lambda: topic.offset(LATEST_TIERED) >= 1_999)
    rig.next_point()
    emptied = {name for name in rig.store.names() if kind in name}
    for name in emptied:
        rig.store.put(name, b"")
    until("new objects", lambda: any(kind in name for name in set(rig.store.names()) - emptied))
    rig.next_point(3)
    site.destroy()
    assert topic.at(rig.start(rig.restoring(), brokers=1)).keys() == written


def test_a_segment_lost_from_the_bucket_is_reported_even_if_nobody_reads_it(rig: Rig) -> None:
    site = rig.start()
    topic = Topic(site, TIERED)
    topic.fill(2500)
    topic.settle()
    rig.store.delete(name := topic.objects(rig.store, ".segment")[0])
    until("the object's name in a log", lambda: name in site.cluster.logs())
    assert site.cli.attempt("cluster health").code != 0


def test_retention_deletes_objects_from_a_bucket_that_rejects_uploads(rig: Rig, proxy: StoreProxy) -> None:
    site = rig.start(brokers=1)
    topic = Topic(site, TIERED | {"min.insync.replicas": "1"}, replicas=[1])
    topic.fill(2500, "expired")
    topic.settle()
    proxy.inject(Fault.UNAVAILABLE, "^PUT")
    site.crash()
    topic.configure({"retention.ms": "1"})
    waiting.until("the deletion", 300, lambda: not topic.objects(rig.store, ".segment"), poll_s=0.5)


def test_no_upload_counts_as_done_if_the_bucket_directory_is_no_longer_mounted(rig: Rig, workspace: Path) -> None:
    site = rig.start()
    topic, path = Topic(site, TIERED), workspace / "bucket"
    written = topic.fill(1500)
    seam = topic.settle()
    path.rename(workspace / "unmounted")
    path.mkdir()
    written += topic.fill(2500)
    until("an upload", lambda: "lacks this cluster's objects" in site.cluster.logs())
    await_retention(site)
    assert topic.offset(EARLIEST_LOCAL) == seam
    site.kill()
    shutil.rmtree(path)
    (workspace / "unmounted").rename(path)
    site.cluster.start()
    topic.settle()
    assert topic.keys() == written


def test_a_broker_without_the_bucket_url_fails_the_health_check(rig: Rig) -> None:
    site = rig.start(brokers=1)
    topic = Topic(site, TIERED | {"min.insync.replicas": "1"}, replicas=[1])
    topic.fill(1500)
    topic.settle()
    site.cluster.stop(1)
    site.cluster.reconfigure(1, {"ottla.remote.storage.url": ""})
    site.cluster.start()
    assert "ottla.remote.storage.url" in site.health()


def test_the_health_check_fails_if_disabled_uploads_make_max_compaction_lag_impossible(rig: Rig) -> None:
    site = rig.start(brokers=1)
    topic = Topic(site, TIERED | {"cleanup.policy": "compact", "max.compaction.lag.ms": "2000"})
    topic.fill(1500)
    topic.settle()
    topic.configure({"remote.log.copy.disable": "true", "local.retention.bytes": "-2"})
    topic.append("k0=replaced")
    until("the report", lambda: f"max.compaction.lag.ms of {topic.topic}" in site.health())
