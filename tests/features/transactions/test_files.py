"""Ottla's inspection tools on a compacted log with committed, aborted and open transactions."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from harness import invariants
from harness.cli import Cli
from harness.local import LocalCluster
from harness.protocol.brokers import SETTINGS, Brokers
from harness.protocol.partition import COMPACT, Partition
from harness.protocol.producer import Producer
from harness.protocol.versions import V2


@pytest.mark.full
def test_debug_check_and_dump_log_accept_a_compacted_log_with_transactions(
    start_cluster: Callable[..., LocalCluster], binary: Path
) -> None:
    cluster = start_cluster(SETTINGS)
    brokers = Brokers(cluster)
    partition, first, second = Partition(brokers, COMPACT), Producer(brokers, V2).start(), Producer(brokers, V2).start()
    for value, end in (("k=1", first.commit), ("k=2", first.abort)):
        first.send(partition, value)
        end()
    partition.compact_until("the removal of the aborted record", lambda: "k=2" not in partition.read(committed=False))
    first.send(partition, "k=3")
    second.send(partition, "k=4")
    second.abort()
    stable = partition.offset()
    assert invariants.violated_invariants(cluster) == []

    cluster.stop(1)
    directory = cluster.data_dir(1) / f"{partition.topic}-0"

    def dump(kind: str, *paths: Path) -> list[dict]:
        result = Cli(binary).run("dump-log --deep -o json", *paths)
        return [item for item in map(json.loads, result.out.splitlines()) if item["type"] == kind]

    aborted = dump("aborted_transaction", *sorted(directory.iterdir()))[-1]
    assert (aborted["producer_id"], aborted["last_stable_offset"]) == (second.producer_id, stable)
    assert 0 < dump("cleaner_marks", directory / "cleaner-marks")[0]["clean"] <= stable
    snapshot = max(directory.glob("*.producers"))
    assert dump("producer", snapshot) == dump("producer", snapshot.with_suffix(".snapshot"))
    assert {item["transaction_start_offset"] for item in dump("producer", snapshot)} == {stable, None}
