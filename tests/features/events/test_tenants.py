"""Rebalances and administrative changes, and who may see them."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition

from features.events.test_failures import events, wait_for
from harness import http, requests
from harness.authorized import AuthorizedNode
from harness.cluster import Cluster
from harness.codec import Client, errors
from harness.plugins.failures import running
from harness.requests import Kind, Op, acl
from harness.waiting import until

pytestmark = pytest.mark.full
SETTINGS = {
    "group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "200", "group.consumer.heartbeat.interval.ms": "200",
    "offsets.topic.num.partitions": "1",
}


def join(group: str) -> dict[str, object]:
    """Returns a JoinGroup request of version 3, for a member that never sends a heartbeat."""
    return dict(GroupId=group, SessionTimeoutMs=500, RebalanceTimeoutMs=60_000, ProtocolType="consumer",
                Protocols=[dict(Name="range", Metadata=b"")])


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_rebalance_events_have_causes_and_offset_resets_are_recorded(shared_cluster: Cluster, protocol: str) -> None:
    cli = shared_cluster.cli.with_limit(40)
    first, second, group = cli.topic("first", 1), cli.topic("second", 1), f"billing-{protocol}"
    cli.fill(first, 3)
    consumer = Consumer({"bootstrap.servers": shared_cluster.bootstrap, "group.id": group, "group.protocol": protocol,
                         "auto.offset.reset": "earliest"})

    def poll_until(topics: set[str], count: int) -> None:
        def is_assigned() -> bool:
            consumer.poll(0.1)
            return {it.topic for it in consumer.assignment()} == topics and len(consumer.assignment()) == count

        until(f"{count} partitions", 60, is_assigned)

    try:
        consumer.subscribe([first])
        poll_until({first}, 1)
        for offset in (2, 0):
            consumer.commit(offsets=[TopicPartition(first, 0, offset)], asynchronous=False)
        wait_for(cli, "moved 1 committed offset back", "--group", group)
        consumer.subscribe([first, second])
        poll_until({first, second}, 2)
        if protocol == "consumer":
            cli.run("topic alter", second, "--partitions", 2)
            poll_until({first, second}, 3)
            wait_for(cli, "their partitions", "--group", group)
    finally:
        consumer.close()
    for cause in (" joined", " changed its subscription", " left"):
        wait_for(cli, cause, "--group", group, "--kind", "rebalance")
    assert events(cli, "--group", group, "--kind", "admin") == []
    cli.run("group reset-offsets", group, "--topic", first, "--to-earliest", "--execute")
    wait_for(cli, f"reset 1 offset of group {group}; old offsets: {first} 0:", "--kind", "admin")
    assert any(f"group {group}: member" in shared_cluster.log(n) for n in shared_cluster.node_ids)


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, binary: Path) -> Iterator[AuthorizedNode]:
    node = AuthorizedNode("processes", binary, {"group.min.session.timeout.ms": "500"})
    with running(node, request.session):
        node.retry("FindCoordinator", 1, dict(Key="any"))
        yield node


def seen_by(client: Client) -> str:
    return str(client.succeed("DescribeEvents", 0, Limit=10_000, Node=-1)["Events"])


def test_callers_see_only_what_they_may_describe_and_no_secrets(node: AuthorizedNode) -> None:
    node.ensure_topic("mine"), node.ensure_topic("theirs")
    node.admin.succeed("IncrementalAlterConfigs", 1, **requests.set_config(2, "mine", "retention.ms", "424242"))
    secret = requests.set_config(4, "1", "listener.name.users.ssl.key.password", "hush")
    node.admin.succeed("IncrementalAlterConfigs", 1, **secret)
    node.admin.call("CreateTopics", 7, **requests.create_topic("refused", replicas=9))
    node.retry("JoinGroup", 3, join("their-group"))
    node.set_acls(acl("alice", Op.DESCRIBE, Kind.TOPIC, "mine"), acl("bob", Op.ALL, Kind.TOPIC, "mine"))
    node.roll(1)
    until("the election", 30, lambda: "online again" in seen_by(node.admin))
    everything, alice, bob = (seen_by(node.connect(user)) for user in ("admin", "alice", "bob"))
    assert all(text in everything for text in ("theirs", "their-group", "create ACL", "User:admin", "424242"))
    assert "hush" not in everything and "refused" not in everything
    assert "create topic mine" in alice and "online again" in alice and "424242" not in alice and "424242" in bob
    assert not any(text in alice + bob for text in ("their", "ACL", "started", "__consumer_offsets"))
    assert seen_by(node.connect("no_acl")) == "[]"


def test_the_old_offsets_of_a_reset_are_shown_only_to_those_who_may_describe_their_topics(node: AuthorizedNode) -> None:
    node.ensure_topic("ledger")
    cli = node.admin_cli()
    cli.fill("ledger", 5)
    for target in ("--to-latest", "--to-earliest"):
        cli.run("group reset-offsets auditors --topic ledger:0 --execute", target)
    readers = [acl(user, Op.DESCRIBE, Kind.GROUP, "auditors") for user in ("alice", "bob")]
    node.set_acls(*readers, acl("bob", Op.DESCRIBE, Kind.TOPIC, "ledger"))
    until("the event", 30, lambda: "auditors; old offsets: ledger 0:5" in seen_by(node.connect("bob")))
    alice = seen_by(node.connect("alice"))
    assert "reset 1 offset of group auditors" in alice and "ledger" not in alice


def test_a_client_that_floods_the_event_history_evicts_only_its_own_events(node: AuthorizedNode) -> None:
    node.set_acls(acl("*", Op.ALL, Kind.GROUP, "*"))
    node.retry("JoinGroup", 3, join("quiet"))
    until("the timeout", 30, lambda: "group quiet: the session of member" in seen_by(node.admin))
    alice = node.connect("alice")
    for number in range(60):
        alice.succeed("JoinGroup", 3, **join(f"{number}-" + "x" * 30_000))
    history = node.admin.succeed("DescribeEvents", 0, Limit=10_000, Node=-1)
    assert history["TrimmedMs"] > 0 and len(str(history)) < 1 << 20
    assert "group quiet" in str(history) and "started with an empty log directory" in str(history)
    assert (node.data_dir(1) / "events.jsonl").stat().st_size <= 4 << 20


def test_a_flood_of_events_does_not_evict_failure_events(shared_cluster: Cluster) -> None:
    cli = shared_cluster.cli.with_limit(40)
    node = shared_cluster.nodes[1]
    with Client(node.address) as client:
        until("a coordinator", 30, lambda: not errors(client.call("FindCoordinator", 1, Key="flood")))
        node = shared_cluster.nodes[client.succeed("FindCoordinator", 1, Key="flood")["NodeId"]]
    with Client(node.address) as client:
        until("the group", 30, lambda: not errors(client.call("JoinGroup", 3, **join("flood"))))
        for _ in range(550):
            member = client.succeed("JoinGroup", 3, **join("flood"))["MemberId"]
            client.call("LeaveGroup", 1, GroupId="flood", MemberId=member)
        assert "started" in str(client.succeed("DescribeEvents", 0, Limit=100, Node=-1))
    shown = cli.json("cluster events")
    assert shown["has_older"] and len(shown["events"]) == 100
    assert any(f"broker {node.id} started" in event["message"] for event in shown["events"])
    pages = (http.get(node.http, f"/events?page={page}", 30)[1] for page in range(1, 5))
    assert any(f"broker {node.id} started" in page for page in pages)


def test_membership_changes_of_a_share_group_are_recorded_as_events(node: AuthorizedNode) -> None:
    node.ensure_topic("jobs")
    for epoch, topics in (0, ["jobs"]), (-1, None):
        member = dict(GroupId="queue", MemberId="worker", MemberEpoch=epoch, RackId=None, SubscribedTopicNames=topics)
        node.retry("ShareGroupHeartbeat", 1, member)
    until("the departure", 30, lambda: "group queue: member worker left" in seen_by(node.admin))
    assert "group queue: member worker joined" in seen_by(node.admin)


def test_client_supplied_names_are_escaped_in_events(shared_cluster: Cluster) -> None:
    cli = shared_cluster.cli.with_limit(40)
    name = "<b>\x1b[2J"
    cli.run("consume", cli.topic("any", 1), "--group", name, "--until-end")
    wait_for(cli, name)
    assert "<b>\\u{1b}[2J" in cli.run("cluster events").out
    status, page = http.get(shared_cluster.nodes[1].http, "/events?kind=rebalance", 30)
    assert status == 200 and "[2J" in page and "<b>" not in page
    assert not any("\x1b[2J" in shared_cluster.log(n) for n in shared_cluster.node_ids)


def test_a_crafted_name_cannot_imitate_another_event(shared_cluster: Cluster) -> None:
    cli = shared_cluster.cli.with_limit(40)
    name = "odd\x9b\u202e\u2028" + " " * 9 + "\u3000padded"
    cli.run("consume", cli.topic("any", 1), "--group", name, "--until-end")
    assert wait_for(cli, "padded", "--group", name)[0]["group"] == name
    table = cli.run("cluster events --group", name).out
    assert table.isascii() and "   " not in table.partition("group odd")[2].partition("padded")[0]
    assert "\x9b" not in cli.run("cluster events -o json").out


def test_one_principals_flood_of_change_events_evicts_none_of_another_principal(node: AuthorizedNode) -> None:
    node.ensure_topic("noisy")
    node.set_acls(acl("alice", Op.ALL, Kind.TOPIC, "noisy"))
    alice, topics = node.connect("alice"), [dict(Name="noisy", Partitions=[dict(Offset=0)])]
    for _ in range(1_100):
        alice.succeed("DeleteRecords", 1, Topics=topics, TimeoutMs=10_000)
    shown = node.admin_cli().run("cluster events --kind admin").out
    assert "create topic noisy (by User:admin)" in shown and "(by User:alice)" in shown


def test_one_users_many_topics_do_not_crowd_another_users_topic_out_of_an_election_event(node: AuthorizedNode) -> None:
    node.set_acls(*(acl(user, Op.ALL, Kind.TOPIC, user, prefixed=True) for user in ("alice", "bob")))
    alice, bob = node.connect("alice"), node.connect("bob")
    for number in range(25):
        alice.succeed("CreateTopics", 7, **requests.create_topic(f"alice-{number}-" + "x" * 230))
    bob.succeed("CreateTopics", 7, **requests.create_topic("bob"))
    node.roll(1)
    bob = node.connect("bob")
    until("the election", 30, lambda: "online again" in seen_by(bob))
