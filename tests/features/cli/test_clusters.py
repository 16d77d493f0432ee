"""Tests of `ottla cluster`."""

import pytest

from features.cli.world import World
from harness.assertions import contains, equal

pytestmark = pytest.mark.targets("kafka")


def test_brokers_and_the_id_are_shown(world: World) -> None:
    described = world.json("cluster", "describe")
    equal([broker["id"] for broker in described["brokers"]], list(world.cluster.broker_ids), "brokers")
    addresses = {f"{broker['host']}:{broker['port']}" for broker in described["brokers"]}
    equal(addresses, set(world.cluster.bootstrap.split(",")), "addresses")
    equal(world.run("cluster", "id").out.strip(), described["cluster_id"], "id")
    text = world.run("cluster", "describe").out
    contains(text, [described["cluster_id"], "BROKER", *addresses], "the table")


def test_the_quorum_has_a_leader_and_voters_that_follow(world: World) -> None:
    quorum = world.json("cluster", "describe-quorum")
    voters = {voter["id"] for voter in quorum["voters"]}
    equal(voters, set(world.cluster.node_ids), "voters")
    equal(quorum["leader"] in voters, True, "leader")
    ends = [voter["log_end_offset"] for voter in quorum["voters"]]
    equal(min(ends) >= 0 and quorum["high_watermark"] > 0, True, f"{quorum}")
    contains(world.run("cluster", "describe-quorum").out, ["leader ", "high watermark", "voter"], "the table")


def test_log_dirs_lists_partitions_and_sizes(world: World) -> None:
    topic = world.topic("disk", 2)
    world.fill(topic, 100)
    dirs = world.json("cluster", "log-dirs", "--topic", topic)
    equal({one["broker"] for one in dirs}, set(world.cluster.broker_ids), "brokers")
    for one in dirs:
        equal({row["partition"] for row in one["partitions"]}, {0, 1}, f"partitions of broker {one['broker']}")
        equal(sum(row["size_bytes"] for row in one["partitions"]) > 0, True, "bytes")
    first = world.cluster.broker_ids[0]
    rows = world.run("cluster", "log-dirs", "--broker", first).rows
    equal([row["BROKER"] for row in rows], [str(first)], "one broker")
    world.run("cluster", "log-dirs", "--broker", 99, exit=3)


def test_requests_are_listed_with_their_versions(world: World) -> None:
    served = world.json("cluster", "api-versions")
    equal({one["broker"] for one in served}, set(world.cluster.broker_ids), "brokers")
    for one in served:
        fetch = next(api for api in one["apis"] if api["key"] == 1)
        equal(fetch["name"], "Fetch", "name")
        equal(fetch["min_version"] <= fetch["max_version"], True, "range")
    rows = {row["API"]: row for row in world.run("cluster", "api-versions").rows}
    equal(rows["Metadata"]["BROKERS"], ",".join(map(str, world.cluster.broker_ids)), "supporting brokers")


def test_features_are_shown_and_an_unsupported_level_is_rejected(world: World) -> None:
    features = {feature["feature"]: feature for feature in world.json("cluster", "features")}
    if not world.serves("UpdateFeatures"):
        world.not_served("UpdateFeatures", "cluster", "features", "--upgrade", "metadata.version=9999")
        return
    equal("metadata.version" in features, True, f"{features}")
    world.run("cluster", "features", "--upgrade", "metadata.version=9999", "--dry-run", exit=1)
    world.run("cluster", "features", "--dry-run", exit=2)


def test_a_broker_that_does_not_exist_cannot_be_unregistered(world: World) -> None:
    command = ("cluster", "unregister-broker", 99)
    if not world.not_served("UnregisterBroker", *command):
        contains(world.run(*command, exit=3).err, ["broker 99"], "the message")
