"""Restoring a cluster from a backup: what comes back, read-only restores, takeovers and interruptions."""

import shutil

import pytest

from harness import http, requests, tagged, topics
from harness.bucket.rig import BACKUP, HOLD, Rig, Site, on, until
from harness.bucket.topic import EARLIEST_LOCAL, PLAIN, TIERED, Topic, await_retention
from harness.clients import rest
from harness.properties import REGISTRY
from harness.protocol.partition import EARLIEST, GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.store_proxy import Fault, StoreProxy
from harness.stores import MINIO, SERVERS

pytestmark = pytest.mark.full

#: The keys of each topic.
Written = dict[Topic, list[str]]


def _populate(rig: Rig, site: Site) -> Written:
    """Fills a tiered and a plain topic, and waits for a restore point that contains both."""
    tiered, plain = Topic(site, TIERED), Topic(site, PLAIN)
    written = {topic: topic.fill(2500) for topic in (tiered, plain)}
    tiered.settle()
    rig.next_point()
    return written


def _check(site: Site, written: Written, more: int = 0) -> None:
    """Checks the records of all topics in `site`, and then adds `more` to each."""
    for topic, keys in written.items():
        assert topic.at(site).keys() == keys
        keys += topic.at(site).fill(more, "more")


@pytest.mark.quick
def test_a_cluster_that_lost_its_disks_is_restored_from_a_bucket_in_a_local_directory(rig: Rig) -> None:
    site = rig.start(BACKUP)
    written = _populate(rig, site)
    site.destroy()
    for node in site.cluster.node_ids:
        site.cluster.reconfigure(node, rig.restoring())
    site.cluster.start()
    _check(site, written, more=10)
    _check(site, written)
    assert "is not restored until" not in site.cluster.logs()


def test_a_restore_keeps_the_logs_that_it_finds_as_strays(rig: Rig) -> None:
    site = rig.start(BACKUP, brokers=1, controllers=1)
    topics.create(site.cluster.bootstrap, "t", 1, replicas=1)
    point = rig.next_point()
    tagged.write(site.cluster, "t", "after-the-point")
    site.kill()
    shutil.rmtree(site.cluster.data_dir(101))
    (site.cluster.data_dir(1) / "meta.properties").unlink()
    for node in site.cluster.node_ids:
        site.cluster.reconfigure(node, rig.restoring(point=point))
    site.cluster.start()
    assert tagged.read(site.cluster, "t") == {}
    assert [stray["log_end_offset"] for stray in site.cli.json("stray list") if stray["topic"] == "t"] == [20]


@on(MINIO)
def test_a_restore_brings_back_metadata_group_offsets_and_schemas(rig: Rig) -> None:
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    settings = REGISTRY | {"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"}
    settings["ottla.http.security.listener.name"] = "PLAINTEXT"
    site = rig.start(BACKUP | settings)
    topic = Topic(site, PLAIN | {"max.message.bytes": "654321"})
    keys, group = topic.fill(100), GroupOffset(topic)
    topic.delete_records(10)
    group.commit(42)
    for line in (
        "user set alice", "acl add alice read,write --topic team. --prefixed",
        "quota set --user alice consumer_byte_rate=5000000", "config set brokers log.retention.ms=864000000",
    ):
        site.cli.run(line)
    schema = rest.nodes(site.cluster)[1].register("orders-value", rest.record(id="long"))
    rig.next_point()

    def state(site: Site) -> dict[str, object]:
        found = {line: site.cli.json(line) for line in ("cluster id", "user list", "acl list", "quota list")}
        here = topic.at(site)
        (described,) = site.call(here.leader, "Metadata", 12, Topics=[dict(Name=topic.topic)])["Topics"]
        found |= {"topic id": described["TopicId"], "configs": here.configs(), "start": here.offset(EARLIEST)}
        return found | {"schema": rest.nodes(site.cluster)[2](f"GET /schemas/ids/{schema}")}

    before = state(site)
    site.destroy()
    site = rig.start(rig.restoring() | settings)
    for name in (topic.topic, rest.TOPIC):
        topics.wait_in_sync(site.cluster, name)
    registry = rest.nodes(site.cluster)[2]
    until("the registry", lambda: registry.error(f"GET /schemas/ids/{schema}") is None)
    assert state(site) == before
    assert (topic.at(site).keys(), GroupOffset(topic.at(site), group.group).stable()) == (keys[10:], 42)
    assert (first := registry.register("payments-value", rest.record(amount="long"))) > schema + 100_000
    assert registry.register("refunds-value", rest.record(refund="long")) == first + 1


def test_remote_log_delete_on_disable_deletes_nothing_of_a_restored_topic_without_tiering(rig: Rig) -> None:
    site = rig.start(BACKUP)
    topic = Topic(site, PLAIN)
    written = topic.fill(2500)
    until("a segment", lambda: site.cluster.metric_sum("ottla_remote_segments"))
    rig.next_point()
    site.destroy()
    topic = topic.at(site := rig.start(rig.restoring()))
    assert topic.offset(EARLIEST_LOCAL) > 0
    topic.configure({"remote.log.delete.on.disable": "true"})
    await_retention(site)
    assert topic.keys() == written


def test_a_read_only_restore_does_not_write_to_the_bucket(rig: Rig, proxy: StoreProxy) -> None:
    original = rig.start(BACKUP)
    written = _populate(rig, original)
    proxy.inject(Fault.DOWN)  # No write of the original may be under way when the bucket is compared.
    until("a failed request", lambda: proxy.hits)
    original.kill()
    proxy.heal()
    before = rig.store.digests()
    proxy.requests.clear()
    restored = rig.start(rig.restoring() | {"ottla.restore.mode": None})
    assert "a read-only restore or a clone makes none" in restored.health()
    _check(restored, written, more=2000)
    _check(restored, written)
    restored.cli.run(f"topic delete-records {next(iter(written)).topic} --all --yes")
    await_retention(restored)
    assert set(proxy.requests) <= {"GET", "HEAD"}
    assert rig.store.digests() == before


def test_a_read_only_restore_runs_on_one_node_while_the_original_cluster_runs(rig: Rig) -> None:
    original = rig.start(BACKUP)
    written = _populate(rig, original)
    alone = {"ottla.restore.url": rig.store.url, "ottla.remote.storage.url": None, "ottla.restore.broker.ids": "1"}
    restored = rig.start(alone | {"ottla.restore.mode": "read-only"}, brokers=1)
    _check(restored, written)
    for topic in written:
        assert topics.wait_in_sync(restored.cluster, topic.topic)[0].replicas == (1,)
        topic.at(restored).fill(10, "restored")
    _check(original, written)
    rig.next_point()
    original.cli.run("cluster health --wait 1m")


@on(*SERVERS)
def test_a_takeover_fences_the_old_cluster_and_can_itself_be_restored(rig: Rig) -> None:
    old = rig.start(BACKUP)
    written, era = _populate(rig, old), rig.points()[-1].era
    new = rig.start(rig.restoring())
    until("the old cluster to notice", lambda: old.cluster.metric_sum("ottla_remote_up") == 0)
    until("its health check to fail", lambda: old.cli.attempt("cluster health").code != 0)
    rig.next_point()
    last = max(point for point in rig.points() if point.era == era)
    for topic in written:
        topic.fill(2000, "fenced")
    _check(new, written, more=2000)
    assert rig.next_point().era > era
    assert max(point for point in rig.points() if point.era == era) == last
    assert not rig.store.holds(b"fenced2500=")

    old.destroy()
    new.destroy()
    again = rig.start(rig.restoring())
    _check(again, written, more=10)
    assert next(iter(written)).at(again).offset(EARLIEST_LOCAL) > 0, "the history was downloaded"
    # The restore keys have no effect on a cluster that has formed.
    again.crash()
    _check(again, written)


@pytest.mark.parametrize("folder", ["points", "tails"])
def test_an_interrupted_restore_goes_on_at_the_next_start(rig: Rig, proxy: StoreProxy, folder: str) -> None:
    site = rig.start(BACKUP)
    written = _populate(rig, site)
    site.destroy()
    proxy.inject(Fault.HELD, f"^GET [^?]*/{folder}/")
    cluster = rig.define(rig.restoring())
    for node in cluster.node_ids:
        cluster.start_node(node)
    until("a download", lambda: proxy.hits)
    cluster.kill(*cluster.node_ids)
    proxy.heal()
    cluster.start()
    _check(Site(cluster), written, more=10)
    rig.next_point()


def test_a_restore_fails_if_the_bucket_has_no_restore_point(rig: Rig) -> None:
    assert "no restore point" in rig.refusal(rig.restoring())
    site = rig.start(BACKUP)
    rig.next_point(1)
    site.destroy()
    owners = rig.store.names("owners/")
    assert "no restore point" in rig.refusal(rig.restoring() | {"ottla.restore.time": "2020-01-01T00:00:00Z"})
    assert rig.store.names("owners/") == owners
    rig.store.delete(*owners)
    assert "no owners/" in rig.refusal(rig.restoring())


def test_a_restore_skips_newer_restore_points_that_are_incomplete(rig: Rig) -> None:
    site = rig.start(BACKUP)
    written = _populate(rig, site)
    rig.next_point(1)
    site.destroy()
    newest = rig.points()[-1].name
    rig.store.put(newest.replace("-complete", "-incomplete"), rig.store.get(newest))
    rig.store.delete(newest)
    site = rig.start(rig.restoring())
    assert "skipping newer points that are incomplete" in site.cluster.logs()
    _check(site, written)


def test_a_consumer_learns_of_a_truncation_whose_offset_is_in_the_bucket(rig: Rig) -> None:
    site = rig.start(BACKUP, brokers=1)
    topic = Topic(site, TIERED)
    topic.fill(50)
    rig.next_point()
    site.destroy()
    topic = topic.at(site := rig.start(rig.restoring(), brokers=1))
    topic.fill(2500, "new")
    topic.settle()
    asked = dict(Partition=0, CurrentLeaderEpoch=-1, LeaderEpoch=0)
    response = site.call(
        topic.leader, "OffsetForLeaderEpoch", 3, ReplicaId=-1, Topics=[dict(Topic=topic.topic, Partitions=[asked])]
    )
    assert requests.only_partition(response)["EndOffset"] == 50
    fetch = requests.fetch(topic.topic, offset=100)
    fetch["Topics"][0]["Partitions"][0]["LastFetchedEpoch"] = 0
    assert requests.only_partition(site.call(topic.leader, "Fetch", 12, **fetch))["DivergingEpoch"]["EndOffset"] == 50


def test_after_every_restore_retention_is_paused_until_an_operator_resumes_it(rig: Rig) -> None:
    site = rig.start(BACKUP, brokers=1)
    site.cli.run(f"config set brokers {HOLD}=false")
    topic = Topic(site, TIERED)
    written = topic.fill(100)
    rig.next_point()
    site.destroy()
    topic = topic.at(site := rig.start(rig.restoring() | {HOLD: None}, brokers=1))
    topic.configure({"retention.ms": "1"})
    until("a pass of retention", lambda: topic.offset(EARLIEST_LOCAL) == 100)
    assert topic.keys() == written
    assert f"{HOLD}=false" in site.health()
    site.cli.run(f"config set brokers {HOLD}=false")
    until("the expiry", lambda: topic.offset(EARLIEST) == 100)
    site.cli.run("cluster health --wait 1m")


def test_a_restore_onto_fewer_brokers_than_a_topics_replication_factor_is_refused(rig: Rig) -> None:
    site = rig.start(BACKUP)
    _populate(rig, site)
    site.destroy()
    owners = rig.store.names("owners/")
    assert "has 3 replicas" in rig.refusal(rig.restoring() | {"ottla.restore.broker.ids": "1"})
    assert rig.store.names("owners/") == owners


def test_a_node_is_not_ready_while_its_restore_waits_for_other_brokers(rig: Rig) -> None:
    site = rig.start(BACKUP)
    Topic(site, {"min.insync.replicas": "1"}, replicas=[3]).fill(1)
    rig.next_point()
    site.destroy()
    (cluster := rig.define(rig.restoring(), brokers=1)).start_node(1)
    address = cluster.nodes[1].http
    until("the advice", lambda: "ottla.restore.broker.ids" in str(http.get(address, "/readyz")))
    assert not http.is_ready(address)


def test_restoring_an_incomplete_restore_point_splits_a_transaction_only_if_enabled(
    rig: Rig, proxy: StoreProxy
) -> None:
    site = rig.start(BACKUP)
    debits, plain, producer = Topic(site), Topic(site), Producer(site, V2).start()
    credits = Topic(site, {"min.insync.replicas": "1"}, replicas=[3])
    positions = Topic(site, {"cleanup.policy": "compact"})

    def transfer(value: str) -> None:
        producer.send(debits, value)
        producer.send(credits, value)
        producer.commit()
        credits.wait_stable()
        positions.append(value)

    def incomplete() -> int:
        return sum(name.endswith("-incomplete") for name in rig.store.names("points/"))

    transfer("early")
    rig.next_point()
    proxy.inject(Fault.DOWN)
    transfer("late")
    site.cluster.kill(3)
    keys, before = plain.fill(10), incomplete()
    proxy.heal()
    until("incomplete points", lambda: incomplete() >= before + 6)
    site.cluster.kill(1, 2)

    for consent, expected in {"incomplete": ["early"], "inconsistent": ["early", "late"]}.items():
        restored = rig.start(rig.restoring("read-only") | {f"ottla.restore.{consent}.enable": "true"})
        assert (debits.at(restored).read(), credits.at(restored).read()) == (expected, ["early"])
        assert positions.at(restored).read() == expected, "a position must not be ahead of its output"
        assert plain.at(restored).keys() == keys
