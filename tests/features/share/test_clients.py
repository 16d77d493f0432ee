"""Java and librdkafka share consumers while brokers are killed and paused, and Kafka's share tools."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from confluent_kafka import KafkaError, Message, Producer

from harness import raw, topics
from harness.clients.workers import GROUP_CONFIGS, Workers
from harness.history import History
from harness.kafka import kafka_home, tool
from harness.logread import read_to_eof
from harness.protocol import queues
from harness.protocol.brokers import LIMIT_S, Brokers
from harness.protocol.partition import Partition
from harness.protocol.queues import Queue, create_group
from harness.recorded import FinalRead, Sends, violations
from harness.waiting import until

SETTINGS = queues.SETTINGS
pytestmark = [pytest.mark.full, pytest.mark.kafka_home]
_TOPIC, _GROUP, _PARTITIONS = "jobs", "workers", 3


@pytest.mark.targets("kafka")
def test_kafkas_share_group_tools_work(brokers: Brokers, partition: Partition) -> None:
    queue, topic = Queue(partition, 3), f"--topic={partition.topic}"

    def run(name: str, *arguments: str) -> list[str]:
        common = f"--bootstrap-server={brokers.cluster.bootstrap}", f"--group={queue.group}"
        return tool(kafka_home(), f"kafka-{name}.sh", *common, *arguments).split()

    assert run("console-share-consumer", topic, "--max-messages=3")[:3] == ["k0=v", "k1=v", "k2=v"]
    assert queue.progress()[1] == 0
    run("share-groups", "--reset-offsets", topic, "--to-earliest", "--execute")
    assert run("share-groups", "--describe")[-5:] == [queue.group, partition.topic, "0", "0", "3"]
    run("share-groups", "--delete-offsets", topic)
    assert queue.progress() == (-1, -1)


def _produce(bootstrap: str, history: History, stop: threading.Event) -> set[tuple[int, int]]:
    """Produces until `stop` is set, and returns the partition and offset of each record."""
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True, "log_level": 2})
    sends, numbers, sent = Sends(history, "producer", _TOPIC), itertools.count(), set()

    def report(error: KafkaError | None, record: Message) -> None:
        assert error is None, error
        sends.acknowledged(int(record.value()), record.partition(), record.offset())
        sent.add((record.partition(), record.offset()))

    while not stop.wait(0.05):
        for number in itertools.islice(numbers, 15):
            sends.begin(number, number % _PARTITIONS)
            producer.produce(_TOPIC, str(number), partition=number % _PARTITIONS, on_delivery=report)
        producer.poll(0)
    assert producer.flush(LIMIT_S) == 0
    return sent


def test_share_consumers_lose_and_repeat_nothing_while_brokers_fail(brokers: Brokers, workspace: Path) -> None:
    cluster, bootstrap, stop = brokers.cluster, brokers.cluster.bootstrap, threading.Event()
    topics.create(bootstrap, _TOPIC, _PARTITIONS)
    create_group(brokers, GROUP_CONFIGS | {"share.record.lock.duration.ms": 5000}, _GROUP)
    with History(workspace / "history.jsonl") as history, ThreadPoolExecutor(1) as pool:
        history.begin("share")
        with Workers(bootstrap, _GROUP, _TOPIC, history, ["java", *["librdkafka"] * 3]) as workers:
            producer = pool.submit(_produce, bootstrap, history, stop)
            try:
                workers.wait_for_progress()
                for node in cluster.broker_ids:
                    cluster.kill(node)
                    workers.wait_for_progress()
                    cluster.restart(node)
                    topics.wait_in_sync(cluster, "__consumer_offsets")
                    leader = topics.wait_in_sync(cluster, _TOPIC)[0].leader
                cluster.pause(leader)
                others = [address for node, address in brokers.addresses.items() if node != leader]
                until("a new leader", LIMIT_S, lambda: raw.describe(others, _TOPIC)[0].leader != leader, poll_s=0.2)
                cluster.resume(leader)
                workers.wait_for_progress()
            finally:
                stop.set()
            until("all records to be finished", LIMIT_S, lambda: producer.result() <= workers.finished)
        read_to_eof(bootstrap, _TOPIC, _PARTITIONS, FinalRead(history, _TOPIC, int))
    assert violations(history) == []
