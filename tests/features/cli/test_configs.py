"""Tests of `ottla config`."""

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli
from harness.cluster import Cluster
from harness.names import unique
from harness.waiting import until

pytestmark = pytest.mark.targets("kafka")


def _configs(cli: Cli, resource: str, *arguments: object) -> dict[str, dict]:
    (described,) = cli.json("config describe", resource, *arguments)
    equal(described["resource"], resource, "resource")
    return {row["key"]: row for row in described["configs"]}


def _value(cli: Cli, resource: str, key: str, value: str | None) -> dict | None:
    """Waits until a config has `value` (None for unset), because changes reach brokers asynchronously."""
    def settled() -> bool:
        return _configs(cli, resource).get(key, {}).get("value") == value

    until(f"{key}={value} of {resource}", 10, settled, poll_s=0.1)
    return _configs(cli, resource).get(key)


def test_topic_configs_are_set_and_unset(cli: Cli) -> None:
    topic = cli.topic("config")
    resource = f"topic/{topic}"
    cli.run("config set", resource, "retention.ms=7200000", "max.message.bytes=2000000")
    equal(_value(cli, resource, "retention.ms", "7200000")["source"], "topic", "source")
    rows = {row["KEY"]: row for row in cli.run("config describe", resource, "--key", "retention.*").rows}
    equal(rows["retention.ms"]["VALUE"], "7200000", "the table")
    equal("max.message.bytes" in rows, False, "the pattern")
    cli.run("config unset", resource, "retention.ms")
    _value(cli, resource, "retention.ms", None)
    equal(_configs(cli, resource, "--all")["retention.ms"]["source"] != "topic", True, "the default")
    cli.run("config describe", resource, "--key", "no.such.*", code=3)


def test_list_configs_support_append_and_subtract(cli: Cli, shared_cluster: Cluster) -> None:
    topic = cli.topic("list")
    resource, key = f"topic/{topic}", "leader.replication.throttled.replicas"
    if key not in _configs(cli, resource, "--all"):
        print(f"     {shared_cluster.name} has no config that accepts several items", flush=True)
        cli.run("config append", resource, "cleanup.policy=delete")
        equal(_configs(cli, resource, "--all")["cleanup.policy"]["value"], "delete", "appended twice")
        return
    cli.run("config append", resource, f"{key}=0:1", "--dry-run")
    equal(key in _configs(cli, resource), False, "a dry run changes nothing")
    cli.run("config append", resource, f"{key}=0:1")
    cli.run("config append", resource, f"{key}=0:2")
    _value(cli, resource, key, "0:1,0:2")
    cli.run("config subtract", resource, f"{key}=0:1")
    _value(cli, resource, key, "0:2")


def test_invalid_configs_are_rejected_with_the_key(cli: Cli) -> None:
    topic = cli.topic("wrong")
    for pair in ("retention.ms=soon", "no.such.key=1"):
        done = cli.run("config set", f"topic/{topic}", pair, code=1)
        contains(done.err, [pair.partition("=")[0]], str(done))
    cli.run("config set", f"topic/{topic}", "retention.ms=1", "retention.ms=2", code=2)
    cli.run("config set", f"topic/{unique('none')}", "retention.ms=1", code=3)
    cli.run("config describe", f"topic/{unique('none')}", code=3)


def test_static_broker_configs_are_described(cli: Cli, shared_cluster: Cluster) -> None:
    broker = shared_cluster.broker_ids[0]
    found = _configs(cli, f"broker/{broker}", "--all")
    equal(found["node.id"]["value"], str(broker), "node.id")
    equal(found["node.id"]["read_only"], True, "read only")
    cli.run("config set", f"broker/{broker}", "node.id=7", code=1)
    explained = _configs(cli, f"broker/{broker}", "--all", "--docs", "--key", "num.partitions")
    equal(bool(explained["num.partitions"].get("documentation")), True, "documentation")
    done = cli.with_limit(10).run("config describe broker/99", code=3)
    contains(done.err, ["broker 99 is not up", "ottla cluster describe"], str(done))


def test_cluster_wide_defaults_are_set_and_unset(cli: Cli, target: str) -> None:
    key = "log.retention.ms"
    if target != "kafka":
        print("     dynamic configs of brokers are only tested on Apache Kafka", flush=True)
        cli.run("config describe brokers")
        return
    cli.run("config set brokers", f"{key}=86400000", "--dry-run")
    cli.run("config set brokers", f"{key}=86400000")
    _value(cli, "brokers", key, "86400000")
    cli.run("config unset brokers", key)


def test_resources_with_configs_are_listed(cli: Cli, shared_cluster: Cluster) -> None:
    topic = cli.topic("listed")
    equal(f"topic/{topic}" in cli.json("config list --kind topic"), True, "the topic")
    equal(f"broker/{shared_cluster.broker_ids[0]}" in cli.run("config list").out.split(), True, "a broker")
