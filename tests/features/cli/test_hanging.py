"""Finds and aborts a hanging transaction, in a cluster of its own because the coordinator's state is deleted."""

from pathlib import Path

import pytest

from features.cli.test_transactions import committed_lines, open_transaction
from features.cli.world import LIMIT_S, World
from harness.target import create
from harness.waiting import until


@pytest.mark.full
def test_a_hanging_transaction_is_found_and_aborted(binary: Path) -> None:
    with create("processes", binary, {"transaction.state.log.num.partitions": "1"}) as cluster:
        world = World(cluster, binary, is_kafka=False)
        topic = world.topic("hanging")
        with open_transaction(world, topic, "forgotten"):
            world.run("config", "set", "topic/__transaction_state", "ottla.internal.topic.protection=false")
            world.run("topic", "delete", "-y", "__transaction_state")
        later = world.fill(topic, 2, "-p", 0)
        assert world.lines(topic, "--read-committed") == []
        until("a hanging transaction", LIMIT_S, lambda: world.attempt("transaction", "list", "--hanging").code == 0)
        (row,) = world.run("transaction", "list", "--hanging").rows
        world.run("transaction", "abort", "--partition", row["PARTITION"], "--start-offset", row["START-OFFSET"])
        assert committed_lines(world, topic) == later
