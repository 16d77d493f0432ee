"""Finds and aborts a hanging transaction, in a cluster of its own because the coordinator's state is deleted."""

from pathlib import Path

import pytest

from features.cli import LIMIT_S
from features.cli.test_transactions import committed_lines, open_transaction
from harness.target import create
from harness.waiting import until


@pytest.mark.full
def test_a_hanging_transaction_is_found_and_aborted(binary: Path) -> None:
    with create("processes", binary, {"transaction.state.log.num.partitions": "1"}) as cluster:
        cli = cluster.cli.with_limit(LIMIT_S)
        topic = cli.topic("hanging")
        with open_transaction(cli, topic, "forgotten"):
            cli.run("config set", "topic/__transaction_state", "ottla.internal.topic.protection=false")
            cli.run("topic delete -y __transaction_state")
        later = cli.fill(topic, 2, "-p", 0)
        assert cli.lines(topic, "--read-committed") == []
        until("a hanging transaction", LIMIT_S, lambda: cli.attempt("transaction list --hanging").code == 0)
        (row,) = cli.run("transaction list --hanging").rows
        cli.run("transaction abort --partition", row["PARTITION"], "--start-offset", row["START-OFFSET"])
        assert committed_lines(cli, topic) == later
