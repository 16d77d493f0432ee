"""The steps of tests that stop, copy and restore the nodes of one replicated partition."""

import shutil
from collections.abc import Callable
from pathlib import Path

from harness import replicas, topics
from harness.cli import Cli
from harness.clients import librdkafka
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

TOPIC = "orders"
NO_LEADER = -1
LIMIT_S = 30
METADATA = "__cluster_metadata"


class Scenario:
    """A cluster with one partition on three brokers, and the records that it acknowledged."""

    def __init__(self, cluster: OttlaProcesses, min_isr: int) -> None:
        self.cluster = cluster
        self.acknowledged: list[bytes] = []
        topics.create(cluster.bootstrap, TOPIC, 1, {"min.insync.replicas": str(min_isr)})

    @property
    def bootstrap(self) -> str:
        """A `bootstrap.servers` value with only the running brokers."""
        nodes = [self.cluster.nodes[node] for node in self.cluster.broker_ids if self.cluster.is_running(node)]
        return ",".join(f"{node.host}:{node.kafka_port}" for node in nodes)

    @property
    def cli(self) -> Cli:
        """Runs `ottla` commands against the running brokers."""
        return Cli(self.cluster.binary, self.bootstrap, limit_s=2 * LIMIT_S)

    def produce(self, values: list[bytes]) -> None:
        """Writes with acks=all."""
        producer = librdkafka.idempotent(self.bootstrap)
        producer.list_topics(TOPIC, timeout=LIMIT_S)
        librdkafka.send(producer, TOPIC, (dict(value=value) for value in values), LIMIT_S)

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

    def back_up(self, *nodes: int) -> None:
        """Copies the directories while these nodes are stopped."""
        self.stop(*nodes)
        for node in nodes:
            shutil.copytree(self.cluster.data_dir(node), self._copy(node))
        self.cluster.restart(*nodes)

    def snapshot(self, node: int) -> None:
        """Copies the directory of a running node at one instant, as a volume snapshot does."""
        self.cluster.pause(node)
        until("the pause", LIMIT_S, lambda: self.cluster.has_paused_every_thread(node))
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

    def logged(self, node: int, text: str) -> bool:
        """Returns whether the node's log contains `text`."""
        return text in self.cluster.log(node)

    def await_leader(self, leader: int) -> None:
        """Waits until metadata names this leader."""
        client = topics.admin(self.bootstrap)
        until(f"leader {leader}", LIMIT_S, lambda: (it := topics.describe(client, TOPIC)) and it[0].leader == leader)

    def elect_longest_log(self) -> None:
        """Waits until the partition is leaderless and all logs are reported, then requests an unclean election."""
        running = [node for node in self.cluster.broker_ids if self.cluster.is_running(node)]
        until("log reports", LIMIT_S, lambda: all(self.logged(node, "reported logs") for node in running))
        self.await_leader(NO_LEADER)
        self.cli.with_limit(LIMIT_S).run("topic elect-leaders --all --unclean")

    def assert_healed(self) -> None:
        """Checks that the partition accepts a write and that all replicas hold exactly the acknowledged records."""
        topics.wait_in_sync(self.cluster, TOPIC)
        self.produce([b"last"])
        assert [record.value for record in LogReader(self.bootstrap, TOPIC)] == [*self.acknowledged, b"last"]
        until("equal replicas", LIMIT_S, lambda: not replicas.unequal(self.cluster, TOPIC))


Begin = Callable[..., Scenario]
