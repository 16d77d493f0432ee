"""The history names failures with their causes, and is readable while nodes are down."""

import json
import select
from collections.abc import Callable

import pytest

from harness import http
from harness.cli import Cli
from harness.codec import Message
from harness.ottla import OttlaProcesses
from harness.waiting import until

PARTIAL = 4


def events(cli: Cli, *filters: object) -> list[Message]:
    done = cli.attempt("cluster events -o json --limit", 1000, *filters)
    return done.json["events"] if done.code in (0, PARTIAL) else []


def wait_for(cli: Cli, text: str, *filters: object) -> list[Message]:
    return until(text, 60, lambda: [event for event in events(cli, *filters) if text in event["message"]], 0.2)


def test_failures_are_shown_without_a_quorum_and_after_a_restart(cluster: OttlaProcesses) -> None:
    cli = cluster.cli.with_limit(40)
    cli.run("topic create orders -p", 6, "-r", 3)
    controller = until("a controller", 30, cluster.active_controller)
    victim, survivor = (node for node in cluster.node_ids if node != controller)
    assert wait_for(cli, "create topic orders", "--kind", "admin")[0]["principal"] == "User:ANONYMOUS"
    cluster.kill(victim)
    down = wait_for(cli, f"broker {victim} is down: its ", "--node", victim, "--kind", "node")
    assert down[-1]["severity"] == "warning"
    left = wait_for(cli, f"broker {victim} left the ISR: 6 partitions of orders", "--topic", "orders")
    assert left[-1]["partitions"] == {"orders": 6}

    cluster.kill(controller)
    wait_for(cli, f"broker {survivor} has had no contact with the controller quorum", "--kind", "quorum")
    table = cli.run("cluster events", code=PARTIAL)
    assert f"leadership moved from broker {victim}" in table.out
    assert all(f"only broker {node} saw are missing" in table.err for node in (victim, controller))
    status, page = http.get(cluster.nodes[survivor].http, f"/events?node={victim}", 30)
    assert status == 200 and f"broker {victim} is down" in page and "are missing" in page
    assert "no contact with the controller quorum for" not in page.partition("<table")[2]
    assert cluster.metric(survivor, 'ottla_events_total{kind="quorum"}') >= 1

    file = cluster.data_dir(survivor) / "events.jsonl"
    until("the file", 30, lambda: "no contact" in file.read_text())
    cluster.kill(survivor)
    with file.open("ab") as torn:
        torn.write(b'{"event":{"id":"\xff')
    cluster.start()
    wait_for(cli, f"broker {survivor} started after an unclean shutdown")
    wait_for(cli, f"broker {survivor} has had no contact")
    assert down[-1]["message"] in [event["message"] for event in events(cli)]


@pytest.mark.full
def test_dedicated_controllers_report_event_causes_and_a_late_broker_keeps_the_timestamps(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(brokers=3, controllers=3)
    cli = cluster.cli.with_limit(40)
    cli.run("topic create orders -p", 3, "-r", 3)
    follower = cli.start("cluster events --follow --kind node", "-o", "json")
    try:
        cluster.pause(3)
        wait_for(cli, "broker 3 is down: its heartbeats timed out")
        cluster.stop(2)
        (stopped,) = wait_for(cli, "broker 2 stopped gracefully")
        cluster.resume(3)
        cluster.start_node(2)
        wait_for(cli, "broker 3 joined the ISR")
        wait_for(cli, "broker 2 started after a clean shutdown")
        (merged,) = wait_for(cli, "broker 2 stopped gracefully")
        assert merged["time_ms"] <= stopped["time_ms"] and merged["late"] <= stopped["late"]
        followed = []
        while "broker 2 started after a clean shutdown" not in followed:
            followed.append(json.loads(follower.stdout.readline())["message"])
        assert followed.count(stopped["message"]) == 1
    finally:
        follower.kill()
        follower.wait()
    old = until("a controller", 30, cluster.active_controller)
    cluster.kill(old)
    new = until("another controller", 30, cluster.active_controller)
    wait_for(cli, f"node {new} ", "--kind", "controller")


@pytest.mark.full
def test_events_follow_continues_after_an_event_with_a_future_timestamp(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(brokers=1)
    cli = cluster.cli.with_limit(40)
    file = cluster.data_dir(1) / "events.jsonl"
    until("the file", 30, lambda: file.exists() and "\n" in file.read_text())
    cluster.stop(1)
    line = json.loads(file.read_text().splitlines()[0])
    line["event"] |= {"id": "tomorrow", "time_ms": line["event"]["time_ms"] + 86_400_000}
    file.write_text(json.dumps(line) + "\n")
    cluster.start()
    follower = cli.start("cluster events --follow -n", 1, "-o", "json")
    try:
        assert follower.stdout.readline()
        cli.run("topic create later")
        assert select.select([follower.stdout], [], [], 40)[0], "no event followed"
        assert "create topic later" in follower.stdout.readline().decode()
    finally:
        follower.kill()
        follower.wait()


@pytest.mark.full
def test_an_unclean_election_is_a_critical_event_even_if_the_event_file_is_unwritable(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(brokers=2, controllers=1)
    cli = cluster.cli.with_limit(40)
    configs = ("-c", "unclean.leader.election.enable=true", "-c", "min.insync.replicas=1")
    cli.run("topic create risky -p", 1, "-r", 2, *configs)
    cluster.kill(2)
    wait_for(cli, "broker 2 left the ISR", "--topic", "risky")
    file = cluster.data_dir(2) / "events.jsonl"
    file.unlink(missing_ok=True)
    file.mkdir()
    cluster.kill(1)
    cluster.start_node(2)
    (unclean,) = wait_for(cli, "unclean election of broker 2", "--topic", "risky")
    assert unclean["severity"] == "critical"
    assert cluster.log(2).count("cannot save the history of events") == 1
