"""Share fetches count as consumer traffic."""

import pytest

from harness import http
from harness.protocol import queues
from harness.protocol.brokers import Brokers
from harness.protocol.partition import Partition
from harness.protocol.queues import Member, Queue

SETTINGS = queues.SETTINGS
pytestmark = pytest.mark.full


def test_delivered_records_count_as_bytes_out(brokers: Brokers, partition: Partition) -> None:
    def bytes_out() -> list[float]:
        lines = http.get(brokers.cluster.nodes[partition.leader()].http, "/metrics", 10)[1].splitlines()
        series = "ottla_broker_bytes_out_total", f'topicmetrics_bytesout_total{{topic="{partition.topic}"}}'
        return [sum(float(line.split()[1]) for line in lines if line.split()[0].endswith(name)) for name in series]

    member = Member(Queue(partition, 10, 10))
    before = bytes_out()
    assert member.take() == [(0, 19, 1)]
    assert bytes_out() == [count + len(member.records) for count in before]
