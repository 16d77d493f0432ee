"""One node's wrong wall clock or retention default expires nothing early, and does not stop retention.

See the guarantee `no-early-expiry`.
"""

import time

import pytest
from confluent_kafka import Producer

from harness import tagged, topics
from harness.clients import librdkafka
from harness.ottla import OttlaProcesses, Start
from harness.shim import Shim
from harness.waiting import until

pytestmark = pytest.mark.full

MONTH_S = 30 * 86_400
SETTINGS = {"log.retention.check.interval.ms": "1000", "min.insync.replicas": "1"}


def restart_with_clock(cluster: OttlaProcesses, node: int, error_s: int) -> Shim:
    cluster.stop(node)
    shim = Shim(cluster.directory, cluster.data_dir(node))
    shim.plan(f"clock={error_s}")
    cluster.launch[node] = shim.launch
    cluster.restart(node)
    return shim


def wait_for_retention(cluster: OttlaProcesses, topic: str) -> None:
    """Writes to a topic with a retention of one second, and waits until every broker has deleted that."""
    tagged.write(cluster, topic, "old")
    for node in cluster.broker_ids:
        directory = cluster.data_dir(node) / f"{topic}-0"
        until(f"retention on {node}", 30, lambda at=directory: (at / "log-start-20").exists())


def append_time_s(cluster: OttlaProcesses, topic: str, partition: int) -> float:
    producer = Producer(librdkafka.client_config(cluster.bootstrap))
    (message,) = librdkafka.send(producer, topic, [dict(value=b"now", partition=partition)])
    return message.timestamp()[1] / 1000


@pytest.mark.parametrize("error_s", [MONTH_S, -MONTH_S], ids=["ahead", "behind"])
@pytest.mark.parametrize("brokers", [2, 3])
def test_a_node_that_starts_with_a_wrong_clock_expires_nothing_early(
    start_cluster: Start, brokers: int, error_s: int
) -> None:
    cluster = start_cluster(SETTINGS, brokers=brokers)
    cluster.cli.run(f"topic create orders -p {brokers} -r {brokers}")
    cluster.cli.run(f"topic create brief -p 1 -r {brokers} --config retention.ms=1000")
    cluster.cli.run(f"topic create stamped -p {brokers} -r 1 --config message.timestamp.type=LogAppendTime")
    written = tagged.write(cluster, "orders", "before")
    shim = restart_with_clock(cluster, 1, error_s)
    topics.wait_in_sync(cluster, "orders")
    cluster.cli.run("topic elect-leaders --all")

    def metric(name: str) -> float:
        value = cluster.metric(1, f"ottla_broker_clock_{name}_seconds")
        assert value is not None
        return value

    until("the skew to be measured", 20, lambda: abs(metric("skew") - error_s) < 30)
    wait_for_retention(cluster, "brief")
    written |= tagged.write(cluster, "orders", "after")
    assert tagged.read(cluster, "orders") == written
    (led,) = (index for index, state in topics.wait_in_sync(cluster, "stamped").items() if state.leader == 1)
    assert append_time_s(cluster, "stamped", led) > time.time() - 60
    cluster.wait_logged(1, "wall clock disagrees with the cluster", 20)

    shim.clear()
    until("the clocks to agree", 20, lambda: abs(metric("skew")) < 30 and metric("expiry_lag") < 30)


def test_a_single_node_resumes_retention_after_its_clock_is_set_forward(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=1)
    cluster.cli.run("topic create brief -p 1 -r 1 --config retention.ms=1000")
    restart_with_clock(cluster, 1, -MONTH_S).clear()
    until("the jump", 20, lambda: cluster.metric(1, "ottla_broker_clock_jumps_total") == 1)
    wait_for_retention(cluster, "brief")


def test_a_shorter_retention_applies_once_every_broker_has_it(start_cluster: Start) -> None:
    cluster = start_cluster(SETTINGS, brokers=2, controllers=1, only={1: {"log.retention.ms": "1"}})
    cluster.cli.run("topic create orders --replicas 1,2")
    cluster.cli.run("topic create brief --replicas 1,2 --config retention.ms=1000")
    written = tagged.write(cluster, "orders", "kept")
    wait_for_retention(cluster, "brief")
    assert tagged.read(cluster, "orders") == written
    cluster.restart_with(2, {"log.retention.ms": "1"})
    until("retention", 30, (cluster.data_dir(1) / "orders-0/log-start-20").exists)
