"""The sections "Backup" and "Restore" of docs/operations/procedures.md: a stale data directory must not win (P-33)."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Producer

from harness import http, quorum, replicas, topics
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

TOPIC = "orders"
STALE = "ottla_broker_stale_directories_total"
REFUSED = "ottla_broker_truncations_refused_total"
NO_LEADER = -1
LIMIT_S = 30
METADATA = "__cluster_metadata"
ROLES = [pytest.param(1, id="broker-only"), pytest.param(0, id="combined", marks=pytest.mark.full)]


class Scenario:
    """A cluster with one partition on three brokers, and the records that it acknowledged."""

    def __init__(self, cluster: OttlaProcesses, binary: Path, min_isr: int) -> None:
        self.cluster, self._binary = cluster, binary
        self.acknowledged: list[bytes] = []
        topics.create(cluster.bootstrap, TOPIC, 1, {"min.insync.replicas": str(min_isr)})
        self.replicate(10)

    @property
    def bootstrap(self) -> str:
        """A `bootstrap.servers` value with only the running brokers."""
        nodes = [self.cluster.nodes[node] for node in self.cluster.broker_ids if self.cluster.is_running(node)]
        return ",".join(f"{node.host}:{node.kafka_port}" for node in nodes)

    def produce(self, values: list[bytes]) -> None:
        """Writes with acks=all."""
        errors: list[KafkaError | None] = []
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, **topics.CLIENT})
        producer.list_topics(TOPIC, timeout=LIMIT_S)
        for value in values:
            producer.produce(TOPIC, value, on_delivery=lambda error, _: errors.append(error))
        producer.flush(LIMIT_S)
        assert errors == [None] * len(values)

    def replicate(self, count: int) -> None:
        """Writes records, and waits until every broker has checkpointed them as committed."""
        topics.wait_in_sync(self.cluster, TOPIC)
        values = [b"%d" % (len(self.acknowledged) + number) for number in range(count)]
        self.produce(values)
        self.acknowledged += values
        files = [self.cluster.data_dir(node) / "replication-offset-checkpoint" for node in self.cluster.broker_ids]
        line = f"{TOPIC} 0 {len(self.acknowledged)}\n"
        until("checkpoints", LIMIT_S, lambda: all(file.exists() and line in file.read_text() for file in files))

    def stop(self, *nodes: int) -> None:
        """Stops nodes cleanly, in this order."""
        for node in nodes:
            self.cluster.stop(node)

    def start(self, *nodes: int) -> None:
        """Starts nodes together."""
        for node in nodes:
            self.cluster.start_node(node)
        for node in nodes:
            self.cluster.wait_ready(node)

    def back_up(self, *nodes: int) -> None:
        """Copies the directories while these nodes are stopped."""
        self.stop(*nodes)
        for node in nodes:
            shutil.copytree(self.cluster.data_dir(node), self._copy(node))
        self.start(*nodes)

    def snapshot(self, node: int) -> None:
        """Copies the directory of a running node at one instant, as a volume snapshot does."""
        self.cluster.pause(node)
        until("the pause", LIMIT_S, lambda: self.cluster.is_paused(node))
        shutil.copytree(self.cluster.data_dir(node), self._copy(node))
        self.cluster.resume(node)

    def restore(self, *nodes: int) -> None:
        """Replaces the directories of stopped nodes with their copies."""
        for node in nodes:
            shutil.rmtree(self.cluster.data_dir(node))
            shutil.copytree(self._copy(node), self.cluster.data_dir(node))

    def restore_partitions(self, node: int) -> None:
        """Restores a stopped node's directory, but keeps its current metadata store if it has one."""
        store = self.cluster.data_dir(node) / METADATA
        if store.exists():
            shutil.rmtree(self._copy(node) / METADATA)
            store.rename(self._copy(node) / METADATA)
        self.restore(node)

    def _copy(self, node: int) -> Path:
        return self.cluster.directory / f"backup-{node}"

    def metric(self, node: int, name: str) -> float | None:
        """Returns the value of a metric on one node."""
        return http.metric(self.cluster.nodes[node].http, name)

    def logged(self, node: int, text: str) -> bool:
        """Returns whether the node's log contains `text`."""
        return text in self.cluster.log_path(node).read_text()

    def await_leader(self, leader: int) -> None:
        """Waits until metadata names this leader."""
        client = topics.admin(self.bootstrap)
        until(f"leader {leader}", LIMIT_S, lambda: (it := topics.describe(client, TOPIC)) and it[0].leader == leader)

    def elect_longest_log(self) -> None:
        """Waits until the partition is leaderless and all logs are reported, then requests an unclean election."""
        running = [node for node in self.cluster.broker_ids if self.cluster.is_running(node)]
        until("log reports", LIMIT_S, lambda: all(self.logged(node, "reported logs") for node in running))
        self.await_leader(NO_LEADER)
        command = [str(self._binary), "topic", "elect-leaders", "--all", "--unclean", "-b", self.bootstrap]
        subprocess.run(command, check=True, timeout=LIMIT_S)

    def assert_healed(self) -> None:
        """Checks that the partition accepts a write and that all replicas hold exactly the acknowledged records."""
        topics.wait_in_sync(self.cluster, TOPIC)
        self.produce([b"last"])
        assert [record.value for record in LogReader(self.bootstrap, TOPIC)] == [*self.acknowledged, b"last"]
        until("equal replicas", LIMIT_S, lambda: not replicas.unequal(self.cluster, TOPIC))


Begin = Callable[..., Scenario]


@pytest.fixture
def begin(start_cluster: Callable[..., OttlaProcesses], binary: Path) -> Begin:
    """Starts a scenario with ten records; without dedicated controllers the nodes are combined."""

    def start(controllers: int = 1, min_isr: int = 2) -> Scenario:
        settings = {"replica.high.watermark.checkpoint.interval.ms": "100"}
        return Scenario(start_cluster(settings, controllers=controllers), binary, min_isr)

    return start


@pytest.mark.parametrize("controllers", ROLES)
def test_restored_backup_waits_for_the_healthy_replica(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    run.back_up(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore_partitions(1)
    run.start(1, 3)
    run.await_leader(NO_LEADER)
    run.start(2)
    run.assert_healed()
    assert [run.metric(node, STALE) for node in (1, 2, 3)] == [1, 0, 0]
    assert run.metric(3, REFUSED) == 0, "broker 1 never led"
    assert run.logged(1, "log directory is an older copy")


@pytest.mark.parametrize("controllers", ROLES)
def test_restored_snapshot_loses_its_leadership(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    run.snapshot(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore_partitions(1)
    run.start(1, 3)
    until("a refused truncation", LIMIT_S, lambda: run.metric(3, REFUSED))
    run.await_leader(NO_LEADER)
    run.start(2)
    run.assert_healed()
    assert run.logged(3, "leader lacks committed records")


@pytest.mark.full
def test_leader_whose_partition_directory_was_removed_loses_its_leadership(begin: Begin) -> None:
    run = begin()
    run.stop(3, 2, 1)
    shutil.rmtree(run.cluster.data_dir(1) / f"{TOPIC}-0")
    run.start(1)
    run.start(2, 3)
    run.assert_healed()


def test_one_command_elects_the_longest_of_stale_logs(begin: Begin) -> None:
    run = begin()
    for node in (1, 2, 3):
        run.back_up(node)
        run.replicate(10)
    run.stop(3, 2, 1)
    run.restore(1, 2, 3)
    run.start(1, 2, 3)
    run.elect_longest_log()
    del run.acknowledged[30:]
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize("keep", ["longest", "restored"])
def test_operator_chooses_between_diverged_logs(begin: Begin, keep: str) -> None:
    run = begin(min_isr=1)
    run.snapshot(1)
    run.replicate(100)
    run.stop(3, 2, 1)
    run.restore(1)
    run.start(1)
    run.produce([b"diverged"])
    run.start(2, 3)
    run.await_leader(NO_LEADER)
    if keep == "longest":
        run.elect_longest_log()
    else:
        run.stop(2, 3)
        run.elect_longest_log()
        run.start(2, 3)
        run.acknowledged[10:] = [b"diverged"]
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize(
    ("controllers", "node"), [(1, 1), (0, 1), (3, 101)], ids=["broker-only", "combined", "controller-only"]
)
def test_restore_one_node_of_a_running_cluster(begin: Begin, controllers: int, node: int) -> None:
    run = begin(controllers)
    run.back_up(node)
    run.replicate(100)
    topics.create(run.bootstrap, "created-later", 1)
    address = (run.cluster.nodes[3].host, run.cluster.nodes[3].kafka_port)
    before = until("the voters", LIMIT_S, lambda: quorum.voters(address)).get(node)
    run.stop(node)
    run.restore(node)
    if before:
        shutil.rmtree(run.cluster.data_dir(node) / METADATA)
    run.start(node)
    if before:
        until("a new voter", LIMIT_S, lambda: quorum.voters(address).get(node, before) != before)
    topics.wait_in_sync(run.cluster, "created-later")
    # Stop another node, so that the quorum or the minimum ISR depends on the restored one.
    topics.wait_in_sync(run.cluster, TOPIC)
    run.stop(node + 1)
    run.produce([b"without one"])
    run.acknowledged.append(b"without one")
    client = topics.admin(run.bootstrap)
    client.delete_topics(["created-later"], operation_timeout=LIMIT_S)["created-later"].result(LIMIT_S)
    run.start(node + 1)
    run.assert_healed()


@pytest.mark.full
@pytest.mark.parametrize("controllers", ROLES)
def test_restore_the_whole_cluster(begin: Begin, controllers: int) -> None:
    run = begin(controllers)
    nodes = run.cluster.node_ids
    run.back_up(*nodes)
    run.replicate(100)
    run.stop(*nodes)
    run.restore(*nodes)
    run.start(*nodes)
    del run.acknowledged[10:]
    run.assert_healed()
    assert [run.metric(node, STALE) for node in (1, 2, 3)] == [0, 0, 0]


@pytest.mark.full
def test_kills_during_startup_do_not_look_stale(begin: Begin) -> None:
    run = begin()
    run.stop(3, 2, 1)
    file = run.cluster.data_dir(1) / "ottla-registration"
    seen = {file.read_bytes()}
    for _ in range(10):
        run.cluster.start_node(1)
        until("a new registration", LIMIT_S, lambda: file.read_bytes() not in seen, poll_s=0.001)
        run.cluster.kill(1)
        seen.add(file.read_bytes())
    run.start(1)
    run.await_leader(1)
    assert run.metric(1, STALE) == 0
