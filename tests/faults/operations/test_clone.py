"""docs/operations/backup.md: cloning a cluster beside its running original (guarantee `unique-node-identity`)."""

import shutil
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

from harness import tagged, topics
from harness.bucket.mirror import Mirror
from harness.bucket.rig import BACKUP, Rig, Site
from harness.bucket.topic import TIERED, Topic
from harness.cli import Cli
from harness.clients import librdkafka
from harness.ottla import OttlaProcesses
from harness.quorum import release_retention
from harness.stores import Directory
from harness.waiting import until

NO_BUCKET = {"ottla.remote.storage.url": None}
CLONE_ID = {"cluster.id": "staging"}


@pytest.fixture
def rig(request: pytest.FixtureRequest, binary: Path, tmp_path: Path) -> Iterator[Rig]:
    with ExitStack() as stack:
        yield Rig(binary, Directory(tmp_path / "bucket"), stack, request.session)


def copy_volumes(original: OttlaProcesses, copy: OttlaProcesses) -> None:
    """Copies one stopped node at a time, so that the metadata of node 1 is newer than the other copies."""
    for node in reversed(copy.node_ids):
        original.stop(node)
        shutil.copytree(original.data_dir(node), copy.data_dir(node))
        original.restart(node)
        original.cli.run("cluster health --wait 30s")


def clone(cluster: OttlaProcesses, node: int, *options: str, code: int = 0) -> str:
    return Cli(cluster.binary).run("clone --config", cluster.config_path(node), *options, code=code).all


def test_a_clone_runs_beside_its_original_with_an_identity_of_its_own(rig: Rig) -> None:
    original, copy = rig.start(NO_BUCKET).cluster, rig.define(NO_BUCKET | CLONE_ID)
    original.cli.run("topic create orders -p 3 -r 3")
    common = tagged.write(original, "orders", "common")
    assert "in use" in clone(original, 1, "--override", "cluster.id=other", "--execute", code=1)
    copy_volumes(original, copy)
    assert "Dry run" in clone(copy, 1)
    for node in (3, 1, 2):
        clone(copy, node, "--execute")
    assert "already belong" in clone(copy, 1, "--execute", code=1)

    copy.start()
    assert "the cluster is a clone" in copy.cli.run("cluster health", code=1).out
    release_retention(copy)
    copy.cli.run("cluster health --wait 30s")
    assert copy.cli.run("cluster id").out.strip() == "staging" != original.cli.run("cluster id").out.strip()
    for cluster, tag in ((copy, "clone"), (original, "original")):
        own = tagged.write(cluster, "orders", tag)
        assert tagged.read(cluster, "orders") == common | own
        cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
def test_a_clone_of_nodes_with_a_journal_volume_starts_at_other_paths(rig: Rig, tmp_path: Path) -> None:
    def volumes(name: str) -> dict[int, dict[str, str]]:
        return {node: {"ottla.journal.dir": str(tmp_path / name / str(node))} for node in (1, 2, 3)}

    original = rig.start(NO_BUCKET, only=volumes("original")).cluster
    copy = rig.define(NO_BUCKET | CLONE_ID, only=volumes("copy"))
    original.cli.run("topic create orders -p 3 -r 3")
    written = tagged.write(original, "orders", "common")
    original.kill(*original.node_ids)
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    for node in copy.node_ids:
        shutil.copytree(original.data_dir(node), copy.data_dir(node))
        clone(copy, node, "--execute")
    copy.start()
    release_retention(copy)
    copy.cli.run("cluster health --wait 30s")
    assert tagged.read(copy, "orders") == written


@pytest.mark.full
def test_a_clone_can_be_cloned_after_its_first_start(rig: Rig) -> None:
    cluster = rig.start(NO_BUCKET).cluster
    for name in ("first", "second"):
        cluster.kill(*cluster.node_ids)
        for node in cluster.node_ids:
            clone(cluster, node, "--override", f"cluster.id={name}", "--execute")
        cluster.start()
        assert "on hold" in cluster.cli.run("cluster health", code=1).out
        release_retention(cluster)
        cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
def test_cloning_a_node_of_the_original_by_mistake_can_be_undone(rig: Rig) -> None:
    cluster = rig.start(NO_BUCKET).cluster
    undo = ("--override", f"cluster.id={cluster.cli.run('cluster id').out.strip()}", "--execute")
    store = cluster.data_dir(1) / "__cluster_metadata"
    cluster.stop(1)
    clone(cluster, 1, "--override", "cluster.id=mistake", "--execute")
    assert f"{store}.backup.1" in clone(cluster, 1, *undo, code=1)
    shutil.rmtree(store)
    store.with_suffix(".backup.1").rename(store)
    clone(cluster, 1, *undo)
    cluster.restart(1)
    cluster.cli.run("cluster health --wait 30s")


@pytest.mark.full
def test_copies_that_were_refused_beside_their_original_work_apart_from_it(rig: Rig) -> None:
    original, copy = rig.start(NO_BUCKET).cluster, rig.define(NO_BUCKET)
    original.cli.run("topic create orders -p 3 -r 3")
    written = tagged.write(original, "orders", "before")
    original.kill(*original.node_ids)
    for node in copy.node_ids:
        shutil.copytree(original.data_dir(node), copy.data_dir(node))
    original.start()
    for node in copy.node_ids:
        copy.start_node(node)
    assert all(copy.wait_for_exit(node, 30) for node in copy.node_ids)
    original.cli.run("cluster health --wait 30s")
    original.kill(*original.node_ids)
    copy.start()
    copy.cli.run("cluster health --wait 30s")
    assert tagged.read(copy, "orders") == written


@pytest.mark.full
def test_a_clone_only_reads_the_bucket_and_pauses_the_mirrors(rig: Rig) -> None:
    source, original = rig.start(NO_BUCKET, brokers=1), rig.start(BACKUP, brokers=1)
    mirrored, tiered = Topic(source), Topic(original, TIERED)
    mirror = Mirror(source, original, mirrored).wait()
    keys = tiered.fill(3000)
    tiered.settle()
    copy = rig.define(CLONE_ID, brokers=1)
    copy_volumes(original.cluster, copy)
    original.kill()
    objects = rig.store.digests()

    clone(copy, 1, "--execute")
    copy.start()
    mirror.here = site = Site(copy)
    keys += tiered.at(site).fill(3000)
    assert tiered.at(site).keys(0) == keys
    assert mirror.status()["state"] == "paused"
    copy.cli.run(f"topic delete {tiered.topic} --yes")
    assert "bucket" not in site.health()
    copy.stop(1)
    assert rig.store.digests() == objects


def consume(cluster: OttlaProcesses, group: str, last: bytes) -> list[bytes]:
    """Reads the committed records of `orders` in a group, up to the value `last`, and commits that position."""
    settings = {"group.id": group, "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
    values: list[bytes] = []
    with closing(Consumer(librdkafka.client_config(cluster.bootstrap) | settings)) as consumer:
        consumer.subscribe(["orders"])

        def has_last() -> bool:
            values.extend(message.value() for message in consumer.consume(100, 0.1) if not message.error())
            return last in values

        until(f"{last} in group {group}", 30, has_last, poll_s=0)
        consumer.commit(asynchronous=False)
    return values


@pytest.mark.full
def test_a_clone_ends_the_transactions_and_lowers_the_offsets_that_its_logs_disagree_on(rig: Rig) -> None:
    settings = NO_BUCKET | {"group.initial.rebalance.delay.ms": "0"}
    original, copy = rig.start(settings).cluster, rig.define(settings | CLONE_ID)
    original.cli.run("topic create orders --replicas 3,2 --config min.insync.replicas=1")

    def begin(transactional_id: str) -> Producer:
        own = {"transactional.id": transactional_id, "transaction.timeout.ms": 600_000}
        producer = librdkafka.idempotent(original.bootstrap, own)
        producer.init_transactions(30)
        producer.begin_transaction()
        return producer

    def write(producer: Producer, *values: bytes) -> None:
        librdkafka.send(producer, "orders", [dict(value=value) for value in values])

    def copy_node(node: int) -> None:
        original.stop(node)
        shutil.copytree(original.data_dir(node), copy.data_dir(node))
        original.restart(node)
        original.cli.run("cluster health --wait 30s")

    forgotten, known = begin("forgotten"), begin("known")
    write(forgotten, b"committed")
    forgotten.commit_transaction(30)
    consume(original, "billing", b"committed")
    forgotten.begin_transaction()
    write(forgotten, b"open in the copy of the log")
    write(known, b"open everywhere")
    copy_node(3)
    copy_node(2)
    # Only the coordinators on node 1, which has no replica of the topic, learn of what follows.
    forgotten.commit_transaction(30)
    write(librdkafka.idempotent(original.bootstrap), *[b"not copied"] * 20)
    original.cli.run("group reset-offsets billing --topic orders --to-offset 20 --execute")
    topics.wait_in_sync(original, "__transaction_state")
    copy_node(1)
    original.kill(*original.node_ids)
    for node in copy.node_ids:
        clone(copy, node, "--execute")
    copy.start()

    new = [b"new %d" % number for number in range(30)]
    librdkafka.send(librdkafka.idempotent(copy.bootstrap), "orders", [dict(value=value) for value in new])
    assert consume(copy, "billing", new[-1]) == new
    assert consume(copy, "fresh", new[-1]) == [b"committed", *new]
    copy.kill(*copy.node_ids)
    copy.start()
    librdkafka.send(librdkafka.idempotent(copy.bootstrap), "orders", [dict(value=b"last")])
    assert consume(copy, "billing", b"last") == [b"last"], "an offset that was committed in the clone stays"
