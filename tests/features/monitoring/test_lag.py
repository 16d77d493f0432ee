"""Consumer lag, in the situations in which external exporters have reported it wrongly."""

from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from features.monitoring.scraping import FAST, commit, produce
from harness import topics
from harness.metrics import expect, values
from harness.ottla import OttlaProcesses
from harness.protocol.brokers import Brokers
from harness.protocol.partition import Partition
from harness.protocol.queues import Queue
from harness.waiting import until

pytestmark = pytest.mark.full
SETTINGS = FAST | {"transaction.state.log.num.partitions": "1"}
_RECORDS, _SECONDS = "kafka_consumergroup_lag", "ottla_consumergroup_lag_seconds"


@pytest.fixture
def cluster(shared_cluster: OttlaProcesses) -> OttlaProcesses:
    return shared_cluster


@pytest.fixture
def name(cluster: OttlaProcesses, request: pytest.FixtureRequest) -> str:
    """The name of a group, and of a topic whose three partitions have records aged three, two and one hours."""
    topics.create(cluster.bootstrap, request.node.name, 3)
    produce(cluster, request.node.name, [10_800, 7_200, 3_600], partitions=3)
    return request.node.name


def _hours(count: int) -> object:
    return pytest.approx(count * 3600 + 30, abs=30)


@pytest.mark.quick
def test_lag_is_the_age_of_the_first_unconsumed_record(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/themoah/klag/issues/30, https://github.com/seglo/kafka-lag-exporter/issues/121"""
    commit(cluster, name, name, 0, 1, 2)
    expect(cluster, _RECORDS, [1, 2, 3], topic=name)
    assert values(cluster, "kafka_consumergroup_lag_sum", topic=name) == [6]
    assert values(cluster, _SECONDS, topic=name) == [_hours(3)]
    assert [ms / 1000 for ms in values(cluster, "kafka_consumer_lag_millis", topic=name)] == [*map(_hours, (1, 2, 3))]
    commit(cluster, name, name, 3, 2, 3)
    expect(cluster, _SECONDS, [_hours(1)], topic=name)


def test_an_idle_topic_has_no_lag(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/seglo/kafka-lag-exporter/issues/37"""
    commit(cluster, name, name, 3, 3, 3)
    expect(cluster, _SECONDS, [0], topic=name)
    produce(cluster, name, [0])
    expect(cluster, _RECORDS, [0, 0, 1], topic=name)
    assert values(cluster, _SECONDS, topic=name) == [_hours(0)]


def test_lag_is_never_negative(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/danielqsj/kafka_exporter/issues/437, https://github.com/seglo/kafka-lag-exporter/issues/138"""
    produce(cluster, name, [-600])
    commit(cluster, name, name, 3, 2**63 - 1, 2**63 - 1)
    expect(cluster, _RECORDS, [0, 0, 1], topic=name)
    assert values(cluster, "kafka_consumer_lag_millis", topic=name) == [0, 0, 0]


def test_a_partition_without_a_committed_offset_has_no_lag_metric(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/danielqsj/kafka_exporter/issues/28"""
    commit(cluster, name, name, 1)
    expect(cluster, _RECORDS, [2], topic=name)


def test_subscribed_partitions_without_a_commit_have_unknown_lag(cluster: OttlaProcesses, name: str) -> None:
    unknown = "ottla_consumergroup_unknown_lag_partitions"
    commit(cluster, name, name, 1)
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": name, "enable.auto.commit": False}
    with closing(Consumer(settings)) as consumer:
        consumer.subscribe([name])
        until("an assignment", 30, lambda: (consumer.poll(0.1), consumer.assignment())[1])
    expect(cluster, unknown, [2], consumergroup=name)
    assert values(cluster, "kafka_consumergroup_lag_sum", topic=name) == []
    assert values(cluster, "kafka_consumergroup_current_offset", topic=name) == [1]
    assert values(cluster, _SECONDS, topic=name) == [_hours(2)]
    commit(cluster, name, name, 1, 1, 1)
    expect(cluster, "kafka_consumergroup_lag_sum", [6], topic=name)
    assert values(cluster, unknown, consumergroup=name) == [0]


def test_the_lag_in_seconds_includes_a_partition_that_is_read_and_never_committed(
    cluster: OttlaProcesses, name: str
) -> None:
    commit(cluster, name, name, 3)
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": name, "enable.auto.commit": False}
    with closing(Consumer(settings | {"auto.offset.reset": "earliest"})) as consumer:
        consumer.subscribe([name])
        until("a record", 30, lambda: consumer.poll(0.1) is not None)
        expect(cluster, _SECONDS, [_hours(3)], topic=name)


def test_without_a_commit_the_lag_in_seconds_counts_new_records_and_not_skipped_ones(
    cluster: OttlaProcesses, name: str
) -> None:
    commit(cluster, name, name, 3)
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": name, "enable.auto.commit": False}
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    with closing(Consumer(settings | {"enable.partition.eof": True})) as consumer:
        consumer.subscribe([name])
        for _ in range(3):
            until("the end of a partition", 30, lambda: consumer.poll(0.1) is not None)
        expect(cluster, "ottla_consumergroup_unknown_lag_partitions", [2], consumergroup=name)
        assert values(cluster, _SECONDS, topic=name) == [0]
        producer.produce(name, b"value", partition=1)
        assert producer.flush(30) == 0
        until("a lag", 20, lambda: 1 < max(values(cluster, _SECONDS, topic=name), default=0) < 60)


def test_a_transaction_marker_does_not_count_for_the_lag_in_seconds(cluster: OttlaProcesses, name: str) -> None:
    producer = Producer({"bootstrap.servers": cluster.bootstrap, "transactional.id": name})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce(name, b"value", partition=0)
    producer.commit_transaction(30)
    commit(cluster, name, name, 4)
    expect(cluster, _RECORDS, [1], topic=name)
    assert values(cluster, _SECONDS, topic=name) == [0]
    produce(cluster, name, [3_600])
    expect(cluster, _SECONDS, [_hours(1)], topic=name)


def test_the_lag_in_seconds_is_measured_from_the_log_start_offset_at_the_earliest(
    cluster: OttlaProcesses, name: str
) -> None:
    commit(cluster, name, name, 0)
    expect(cluster, _SECONDS, [_hours(3)], topic=name)
    client = topics.admin(cluster.bootstrap)
    for deletion in client.delete_records([TopicPartition(name, 0, 2)]).values():
        deletion.result(30)
    expect(cluster, _SECONDS, [_hours(1)], topic=name)
    assert values(cluster, "kafka_topic_partition_oldest_offset", topic=name) == [0, 0, 2]


def test_the_lag_metrics_of_deleted_groups_and_topics_disappear(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/omarsmak/kafka-consumer-lag-monitoring/issues/20"""
    commit(cluster, name, name, 1)
    commit(cluster, "remaining", name, 2)
    expect(cluster, _RECORDS, [1, 2], topic=name)
    client = topics.admin(cluster.bootstrap)
    client.delete_consumer_groups([name])[name].result(30)
    expect(cluster, _RECORDS, [1], topic=name)
    client.delete_topics([name])[name].result(30)
    for metric in (_RECORDS, "kafka_log_log_size", "kafka_server_brokertopicmetrics_bytesin_total"):
        expect(cluster, metric, [], topic=name)


def test_a_partition_whose_records_expired_has_no_lag_in_seconds(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/redpanda-data/redpanda/issues/30624"""
    commit(cluster, name, name, 1)
    expect(cluster, _SECONDS, [_hours(2)], topic=name)
    client = topics.admin(cluster.bootstrap)
    for deletion in client.delete_records([TopicPartition(name, 0, 3)]).values():
        deletion.result(30)
    expect(cluster, _SECONDS, [0], topic=name)
    assert values(cluster, _RECORDS, topic=name) == [2]


def test_the_lag_of_a_recreated_topic_starts_from_zero(cluster: OttlaProcesses, name: str) -> None:
    """https://github.com/seglo/kafka-lag-exporter/issues/197"""
    commit(cluster, name, name, 0, 1, 2)
    expect(cluster, _SECONDS, [_hours(3)], topic=name)
    client = topics.admin(cluster.bootstrap)
    client.delete_topics([name])[name].result(30)
    topics.create(cluster.bootstrap, name, 1)
    produce(cluster, name, [3_600])
    commit(cluster, name, name, 0)
    expect(cluster, _RECORDS, [1], topic=name)
    assert values(cluster, _SECONDS, topic=name) == [_hours(1)]
    assert values(cluster, "kafka_topic_partition_current_offset", topic=name) == [1]


def test_the_lag_of_a_share_group_is_measured_from_its_start_offset(cluster: OttlaProcesses) -> None:
    queue = Queue(Partition(Brokers(cluster)), 5)
    assert not queue.reset(2)
    expect(cluster, _RECORDS, [3], consumergroup=queue.group)
