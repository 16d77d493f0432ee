"""A fetch session skips the partitions that have not changed, and misses no acknowledged record.

See crates/broker/broker/src/fetch/quiet.rs.
"""

import pytest

from harness import requests
from harness.codec import Client, errors
from harness.ottla import Start
from harness.waiting import until

pytestmark = pytest.mark.full
_PARTITIONS = 8


def test_a_session_returns_a_record_as_soon_as_it_is_acknowledged(start_cluster: Start) -> None:
    address = start_cluster(brokers=1).address(1)
    producer, consumer = Client(address), Client(address)
    producer.succeed("CreateTopics", 7, **requests.create_topic("t", _PARTITIONS))
    opening = requests.fetch("t", SessionEpoch=0)
    (row,) = opening["Topics"][0]["Partitions"]
    opening["Topics"][0]["Partitions"] = [row | dict(Partition=index) for index in range(_PARTITIONS)]
    until("the leaders", 20, lambda: not errors(consumer.call("Fetch", 12, **opening)))
    session = consumer.succeed("Fetch", 12, **opening)["SessionId"]
    for number in range(2000):
        offset, index = divmod(number, _PARTITIONS)
        producer.succeed("Produce", 12, **requests.produce("t", partition=index))
        request = requests.fetch("t", partition=index, offset=offset + 1, SessionId=session)
        found = consumer.succeed("Fetch", 12, **request | dict(Topics=[], SessionEpoch=2 * number + 1))
        rows = [row for topic in found["Responses"] for row in topic["Partitions"]]
        assert [row["PartitionIndex"] for row in rows if row["Records"]] == [index], number
        consumer.succeed("Fetch", 12, **request | dict(SessionEpoch=2 * number + 2))
