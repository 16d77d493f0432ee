"""Checks the results of the workload in transfers.py."""

import re

from harness import requests, topics
from harness.bucket.rig import Site, until
from harness.bucket.transfers import CREDITS, DEBITS, GROUP, ORDERS
from harness.clients import librdkafka
from harness.clients.applications import Applications


def commit_times(apps: Applications, name: str) -> list[int]:
    """Returns the time in milliseconds of each commit that a worker has printed."""
    return [int(ms) for ms in re.findall(r"committed \d+ (\d+)\n", apps.log(name))]


def check_transfers(site: Site) -> list[int]:
    """Checks that debits, credits and offsets agree, and returns each worker's number of transfers."""

    def is_stable(topic: str, partition: int, leader: int) -> bool:
        wanted = (requests.list_offsets(topic, partition, IsolationLevel=level) for level in (0, 1))
        end, stable = (requests.listed_offset(site.send(leader, "ListOffsets", 7, **it)) for it in wanted)
        return end == stable and not end[0]

    for topic in (DEBITS, CREDITS):
        until(
            f"the end of all transactions in {topic}",
            lambda: all(is_stable(topic, n, it.leader) for n, it in topics.wait_in_sync(site.cluster, topic).items()),
        )
    offsets = librdkafka.offsets(site.bootstrap, GROUP, ORDERS)
    assert all(committed <= end for committed, end in offsets), offsets
    expected = [(worker, number) for worker, (committed, _) in enumerate(offsets) for number in range(committed)]
    total = 0
    for topic in (DEBITS, CREDITS):
        messages = librdkafka.read(site.bootstrap, topic)
        assert sorted(tuple(map(int, message.key().split())) for message in messages) == expected, topic
        total += sum(int(message.value()) for message in messages)
    assert total == 0
    return [committed for committed, _ in offsets]
