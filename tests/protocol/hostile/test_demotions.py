"""A tenant's small requests get no healthy broker demoted (guarantees `slow-nodes-demoted`, `tenant-fairness`)."""

import time

import pytest

from harness import demotions, requests, topics
from harness.batches import batch_of
from harness.codec import Client, errors
from harness.codes import Code
from harness.ottla import OttlaProcesses

pytestmark = pytest.mark.full

_WEEK_MS = 7 * 24 * 3600 * 1000


def _client(cluster: OttlaProcesses, node: int) -> Client:
    return Client(cluster.address(node), limit_s=120)


def test_crafted_timestamps_cannot_roll_a_segment_for_each_batch(cluster: OttlaProcesses) -> None:
    topics.create(cluster.bootstrap, "old", 1, {"retention.ms": "-1"})
    leader = topics.describe(topics.admin(cluster.bootstrap), "old")[0].leader
    batches = (
        batch_of([b"x"], timestamp=(at + 1) * (_WEEK_MS + 1), producer_id=1 << 40, producer_epoch=at, base_sequence=0)
        for at in range(1000)
    )
    request = requests.produce_batches("old", {}, TimeoutMs=60_000)
    request["TopicData"][0]["PartitionData"] = [dict(Index=0, Records=batch.encode()) for batch in batches]
    with _client(cluster, leader) as client:
        assert set(errors(client.call("Produce", 9, **request))) <= {Code.NONE}
    assert 1 < len(list((cluster.data_dir(leader) / "old-0").glob("*.log"))) < 100
    assert not demotions.logged(cluster)


@pytest.mark.alone
def test_a_flood_of_audit_log_lines_does_not_delay_the_pings_between_nodes(cluster: OttlaProcesses) -> None:
    # A broker counts as slow after seven seconds.
    names, end = [str(number) for number in range(8000)], time.monotonic() + 12
    with _client(cluster, 1) as client:
        while time.monotonic() < end:
            client.call("DeleteGroups", 2, GroupsNames=names)
    assert cluster.log(1).count("delete group") > len(names)
    assert not demotions.logged(cluster)
