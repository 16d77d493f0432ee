"""The client commands keep working when a broker is killed."""

import subprocess
import threading
import time
from pathlib import Path

import pytest

from features.cli import LIMIT_S
from harness.assertions import contains, equal
from harness.cli import Cli
from harness.cluster import Cluster
from harness.topics import wait_in_sync
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")

_LINES = 6000
_SECONDS = 5.0


@pytest.fixture
def cli(cluster: Cluster) -> Cli:
    """Uses a separate cluster, because killing a broker would move the leaders of other tests' topics."""
    return cluster.cli.with_limit(LIMIT_S)


def _trickle(running: subprocess.Popen[bytes], count: int, seconds: float) -> None:
    """Writes lines evenly over some time, then ends the input."""
    assert running.stdin is not None
    began = time.monotonic()
    for n in range(count):
        running.stdin.write(b"line %d\n" % n)
        if n % 50 == 0:
            running.stdin.flush()
            time.sleep(max(0.0, began + n / count * seconds - time.monotonic()))
    running.stdin.close()


@pytest.mark.full
def test_a_killed_broker_is_invisible_to_produce_and_consume(cli: Cli, cluster: Cluster, tmp_path: Path) -> None:
    topic = cli.topic("kill", 6, min_insync_replicas=2)
    expected = [f"line {n}" for n in range(_LINES)]
    follower = cli.start("consume", topic, "--from-beginning", "-n", _LINES)
    log = tmp_path / "produce.log"
    with log.open("wb") as errors:
        sender = cli.start("produce", topic, stdin=subprocess.PIPE, stderr=errors)
    printed: list[bytes] = []
    reading = threading.Thread(target=lambda: printed.extend(follower.stdout.readlines()))
    writing = threading.Thread(target=_trickle, args=(sender, _LINES, _SECONDS))
    reading.start()
    writing.start()
    victim = cli.json("topic describe-partition", topic, 0)["leader"]
    time.sleep(1.0)  # Let the producer and consumer reach a steady state.
    cluster.kill(victim)
    writing.join(_SECONDS + 60)
    sent = sender.wait(60)
    report = log.read_text()
    equal(sent, 0, f"exit code of produce: {report}")
    contains(report, [f"{_LINES} records", "0 failed"], "the report")
    try:
        # While the broker is down, the admin commands report it.
        seen = ("topic", "list", "--topic", topic, "--under-replicated", "-o", "json")
        rows = until("the dead broker out of the ISRs", 30, lambda: cli.attempt(*seen).json, poll_s=0.3)
        equal([(row["topic"], row["unavailable"]) for row in rows], [(topic, 0)], "under-replicated")
        (described,) = cli.json("topic describe", topic, "--under-replicated")
        offline = {tuple(row["offline_replicas"]) for row in described["partitions"]}
        equal(offline, {(victim,)}, "offline replicas")
        shown = cli.json("topic describe-partition", topic, 0)
        (dead,) = [log for log in shown["replica_logs"] if log["broker"] == victim]
        equal((dead["in_sync"], dead["log_end_offset"], bool(dead["error"])), (False, None, True), f"{dead}")
        reading.join(60)
        equal(follower.wait(30), 0, "exit code of consume")
        equal(sorted(line.decode().rstrip("\n") for line in printed), sorted(expected), "what was read")
        equal(sorted(cli.lines(topic)), sorted(expected), "each line once")
        cli.run("cluster log-dirs --broker", victim, code=3)
    finally:
        cluster.restart(victim)
    wait_in_sync(cluster, topic)
    equal(cli.json("topic list --topic", topic, "--under-replicated", code=3), [], "fully replicated again")
