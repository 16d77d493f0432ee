"""Tests of `ottla cluster`."""

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.cluster import Cluster

pytestmark = pytest.mark.targets("kafka")


def test_the_brokers_and_the_cluster_id_are_shown(cli: Cli, shared_cluster: Cluster) -> None:
    described = cli.json("cluster describe")
    equal([broker["id"] for broker in described["brokers"]], list(shared_cluster.broker_ids), "brokers")
    addresses = {f"{broker['host']}:{broker['port']}" for broker in described["brokers"]}
    equal(addresses, set(cli.bootstrap.split(",")), "addresses")
    equal(cli.run("cluster id").out.strip(), described["cluster_id"], "id")
    text = cli.run("cluster describe").out
    contains(text, [described["cluster_id"], "BROKER", *addresses], "the table")


def test_the_quorum_has_a_leader_and_voters_that_follow(cli: Cli, shared_cluster: Cluster) -> None:
    quorum = cli.json("cluster describe-quorum")
    voters = {voter["id"] for voter in quorum["voters"]}
    equal(voters, set(shared_cluster.node_ids), "voters")
    equal(quorum["leader"] in voters, True, "leader")
    ends = [voter["log_end_offset"] for voter in quorum["voters"]]
    equal(min(ends) >= 0 and quorum["high_watermark"] > 0, True, f"{quorum}")
    contains(cli.run("cluster describe-quorum").out, ["leader ", "high watermark", "voter"], "the table")


def test_log_dirs_lists_partitions_and_sizes(cli: Cli, shared_cluster: Cluster) -> None:
    topic = cli.topic("disk", 2)
    cli.fill(topic, 100)
    dirs = cli.json("cluster log-dirs --topic", topic)
    equal({one["broker"] for one in dirs}, set(shared_cluster.broker_ids), "brokers")
    for one in dirs:
        equal({row["partition"] for row in one["partitions"]}, {0, 1}, f"partitions of broker {one['broker']}")
        equal(sum(row["size_bytes"] for row in one["partitions"]) > 0, True, "bytes")
    first = shared_cluster.broker_ids[0]
    rows = cli.run("cluster log-dirs --broker", first).rows
    equal([row["BROKER"] for row in rows], [str(first)], "one broker")
    cli.run("cluster log-dirs --broker", 99, code=3)


def test_supported_apis_are_listed_with_their_versions(cli: Cli, shared_cluster: Cluster) -> None:
    served = cli.json("cluster api-versions")
    equal({one["broker"] for one in served}, set(shared_cluster.broker_ids), "brokers")
    for one in served:
        fetch = next(api for api in one["apis"] if api["key"] == 1)
        equal(fetch["name"], "Fetch", "name")
        equal(fetch["min_version"] <= fetch["max_version"], True, "range")
    rows = {row["API"]: row for row in cli.run("cluster api-versions").rows}
    equal(rows["Metadata"]["BROKERS"], ",".join(map(str, shared_cluster.broker_ids)), "supporting brokers")


def test_features_are_shown_and_an_unsupported_level_is_rejected(cli: Cli) -> None:
    features = {feature["feature"]: feature for feature in cli.json("cluster features")}
    equal("metadata.version" in features, True, f"{features}")
    cli.run("cluster features --upgrade", "metadata.version=9999", "--dry-run", code=1)
    cli.run("cluster features --dry-run", code=2)


def test_a_broker_that_does_not_exist_cannot_be_unregistered(cli: Cli) -> None:
    contains(cli.run("cluster unregister-broker", 99, code=3).err, ["broker 99"], "the message")
