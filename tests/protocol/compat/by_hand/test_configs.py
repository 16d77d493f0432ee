"""Checks that configs are described, altered and rejected as in Apache Kafka.

All tests also pass with `--target kafka`, except the direct comparison with Kafka, which is skipped there.
"""

from collections.abc import Mapping
from pathlib import Path

import pytest
from confluent_kafka.admin import NewTopic

from harness import topics
from harness.assertions import equal
from harness.configs import (
    APPEND,
    BROKER,
    BROKER_LOGGER,
    CLIENT_METRICS,
    DEFAULT,
    DELETE,
    DYNAMIC_BROKER,
    DYNAMIC_DEFAULT,
    DYNAMIC_LOGGER,
    DYNAMIC_TOPIC,
    GROUP,
    SET,
    STATIC,
    SUBTRACT,
    TOPIC,
    ConfigRequests,
    Entry,
    Resource,
)
from harness.kafka import KafkaNodes, kafka_4_4_home, one_kafka
from harness.local import LocalCluster
from harness.names import unique
from harness.waiting import until
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka")]

_UNKNOWN_TOPIC, _INVALID_TOPIC, _UNSUPPORTED_VERSION, _INVALID_CONFIG, _INVALID_REQUEST = 3, 17, 35, 40, 42
_KEYS = Path(__file__).parents[4] / "crates/common/config/src/keys"
#: Kafka leaves these keys to its authorizer plugin, and describes them only if they are set.
_AUTHORIZER_KEYS = {"allow.everyone.if.no.acl.found", "super.users"}


def _requests(world: World, broker: int | None = None) -> ConfigRequests:
    ids = world.cluster.broker_ids
    host, port = world.bootstrap.split(",")[ids.index(broker or ids[0])].rsplit(":", 1)
    return ConfigRequests((host, int(port)))


def _wait_for_value(requests: ConfigRequests, resource: Resource, key: str, expected: tuple[str | None, int]) -> None:
    """Waits for a config value. In Kafka, a broker may apply a change after the response has been sent."""
    until(f"{resource} {key} = {expected}", 10, lambda: requests.value(resource, key) == expected)


@pytest.mark.quick
def test_alter_configs_replaces_all_topic_configs(world: World) -> None:
    topic = (TOPIC, unique("replace"))
    topics.create(world.bootstrap, topic[1], 1)
    with _requests(world) as requests:
        default = requests.value(topic, "retention.ms")
        equal(requests.alter([(topic, [("retention.ms", "5000"), ("segment.ms", "7000")])]), [0], "first")
        _wait_for_value(requests, topic, "retention.ms", ("5000", DYNAMIC_TOPIC))
        equal(requests.alter([(topic, [("segment.ms", "8000")])]), [0], "second")
        _wait_for_value(requests, topic, "segment.ms", ("8000", DYNAMIC_TOPIC))
        equal(requests.value(topic, "retention.ms"), default, "an omitted key")
        equal(requests.alter([(topic, [("segment.ms", "9000")])], validate_only=True), [0], "validation")
        equal(requests.value(topic, "segment.ms"), ("8000", DYNAMIC_TOPIC), "after a validation")
        equal(requests.alter([(topic, [])]), [0], "empty config list")
        until("no config is left", 10, lambda: requests.value(topic, "segment.ms")[1] != DYNAMIC_TOPIC)


def test_alter_configs_replaces_a_value_just_set_through_another_broker(world: World) -> None:
    topic = (TOPIC, unique("replace"))
    topics.create(world.bootstrap, topic[1], 1)
    one, other = world.cluster.broker_ids[:2]
    with _requests(world, one) as near, _requests(world, other) as far:
        for number in range(20):
            value = str(5000 + number)
            equal(far.alter_incrementally([(topic, [("retention.ms", SET, value)])]), [0], "set through another broker")
            equal(near.alter([(topic, [("segment.ms", value)])]), [0], "replaced here")
            _wait_for_value(near, topic, "segment.ms", (value, DYNAMIC_TOPIC))
            equal(near.value(topic, "retention.ms")[1] == DYNAMIC_TOPIC, False, "kept by the replacement")


def test_alter_configs_replaces_all_broker_and_default_configs(world: World) -> None:
    broker, everyone = (BROKER, str(world.cluster.broker_ids[0])), (BROKER, "")
    with _requests(world) as requests:
        # Longer than the default, because the longest retention of all brokers applies.
        equal(requests.alter([(broker, [("log.retention.ms", "900000000")])]), [0], "one broker")
        _wait_for_value(requests, broker, "log.retention.ms", ("900000000", DYNAMIC_BROKER))
        equal(requests.alter([(broker, [("log.roll.ms", "7000")])]), [0], "another key of the same broker")
        _wait_for_value(requests, broker, "log.roll.ms", ("7000", DYNAMIC_BROKER))
        equal(requests.value(broker, "log.retention.ms")[1] == DYNAMIC_BROKER, False, "an omitted key")
        equal(requests.alter([(broker, [])]), [0], "empty config list")
        # Eligible leader replicas (KIP-966) need a cluster-wide min.insync.replicas, so it cannot be removed.
        least = ("min.insync.replicas", "2")
        equal(requests.alter([(everyone, [("log.roll.ms", "9000"), least])]), [0], "all brokers")
        _wait_for_value(requests, broker, "log.roll.ms", ("9000", DYNAMIC_DEFAULT))
        equal(requests.alter([(everyone, [])]), [_INVALID_CONFIG], "min.insync.replicas is not removed")
        equal(requests.value(everyone, "log.roll.ms"), ("9000", DYNAMIC_DEFAULT), "after the rejection")
        equal(requests.alter([(everyone, [least])]), [0], "only min.insync.replicas")
        until("no default is left", 10, lambda: requests.value(broker, "log.roll.ms")[1] != DYNAMIC_DEFAULT)


def test_alter_configs_returns_kafka_error_codes(world: World) -> None:
    topic = (TOPIC, unique("replace"))
    topics.create(world.bootstrap, topic[1], 1)
    own, other = (str(broker) for broker in world.cluster.broker_ids[:2])
    cases: list[tuple[Resource, list[tuple[str, str | None]], int]] = [
        (topic, [("segment.ms", None)], _INVALID_REQUEST),
        (topic, [("segment.ms", "1"), ("segment.ms", "2")], _INVALID_REQUEST),
        (topic, [("segmentx", "1")], _INVALID_CONFIG),
        (topic, [("", "1")], _INVALID_CONFIG),
        (topic, [("segment.ms", "x")], _INVALID_CONFIG),
        (topic, [("retention.ms", "7"), ("segment.ms", "0")], _INVALID_CONFIG),
        (topic, [("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "8")], _INVALID_CONFIG),
        ((TOPIC, unique("nobody")), [("segment.ms", "1")], _UNKNOWN_TOPIC),
        ((TOPIC, "no topic"), [("segment.ms", "1")], _INVALID_TOPIC),
        ((TOPIC, ""), [("segment.ms", "1")], _INVALID_REQUEST),
        ((BROKER, own), [("node.id", "5")], _INVALID_REQUEST),
        ((BROKER, own), [("min.insync.replicas", "2")], _INVALID_CONFIG),
        ((BROKER, other), [("log.roll.ms", "5")], _INVALID_REQUEST),
        ((BROKER, "x"), [("log.roll.ms", "5")], _INVALID_REQUEST),
        ((BROKER_LOGGER, own), [("root", "DEBUG")], _INVALID_REQUEST),
        ((99, "x"), [("a", "1")], _INVALID_REQUEST),
        ((0, "x"), [("a", "1")], _INVALID_REQUEST),
    ]
    with _requests(world) as requests:
        for resource, configs, code in cases:
            equal(requests.alter([(resource, configs)]), [code], f"{resource} {configs}")
        good = (topic, [("retention.ms", "5000")])
        bad = ((TOPIC, unique("nobody")), [("retention.ms", "5000")])
        equal(requests.alter([bad, good]), [_UNKNOWN_TOPIC, 0], "resources succeed and fail independently")
        _wait_for_value(requests, topic, "retention.ms", ("5000", DYNAMIC_TOPIC))


def test_incremental_alter_configs_edits_lists(world: World) -> None:
    topic = (TOPIC, unique("lists"))
    topics.create(world.bootstrap, topic[1], 1)
    key = "leader.replication.throttled.replicas"
    steps = [
        (APPEND, "0:1", "0:1"), (APPEND, "0:1,1:1", "0:1,1:1"), (SUBTRACT, "0:1,7:7", "1:1"), (SUBTRACT, "1:1", ""),
        (SET, "5:1", "5:1"),
    ]
    with _requests(world) as requests:
        for op, value, expected in steps:
            equal(requests.alter_incrementally([(topic, [(key, op, value)])]), [0], f"{op} {value}")
            _wait_for_value(requests, topic, key, (expected, DYNAMIC_TOPIC))
        equal(requests.alter_incrementally([(topic, [(key, DELETE, "ignored")])]), [0], "delete")
        _wait_for_value(requests, topic, key, ("", DEFAULT))


def test_incremental_alter_configs_returns_kafka_error_codes(world: World) -> None:
    topic = (TOPIC, unique("incremental"))
    topics.create(world.bootstrap, topic[1], 1)
    own, other = (str(broker) for broker in world.cluster.broker_ids[:2])
    broker = (BROKER, own)
    cases: list[tuple[Resource, list[tuple[str, int, str | None]], int]] = [
        (topic, [("retention.ms", SET, None)], _INVALID_REQUEST),
        (topic, [("cleanup.policy", APPEND, None)], _INVALID_REQUEST),
        (topic, [("cleanup.policy", SUBTRACT, None)], _INVALID_REQUEST),
        (topic, [("retention.ms", DELETE, None)], 0),
        (topic, [("retentionx", DELETE, None)], 0),
        (topic, [("retention.ms", APPEND, "7")], _INVALID_CONFIG),
        (topic, [("retention.ms", SUBTRACT, "7")], _INVALID_CONFIG),
        (topic, [("retentionx", APPEND, "7")], _INVALID_CONFIG),
        (topic, [("cleanup.policy", APPEND, "purge")], _INVALID_CONFIG),
        (topic, [("retention.ms", SET, "7"), ("retention.ms", DELETE, None)], _INVALID_REQUEST),
        (topic, [("retention.ms", SET, "7"), ("segment.ms", SET, "0")], _INVALID_CONFIG),
        (topic, [], 0),
        ((TOPIC, unique("nobody")), [], _UNKNOWN_TOPIC),
        ((TOPIC, "no topic"), [("segment.ms", SET, "1")], _INVALID_TOPIC),
        ((TOPIC, ""), [("segment.ms", SET, "1")], _INVALID_REQUEST),
        (broker, [("node.id", SET, "5")], _INVALID_REQUEST),
        (broker, [("node.id", DELETE, None)], 0),
        (broker, [("log.retention.ms", SET, "x")], _INVALID_REQUEST),
        (broker, [("log.retention.ms", APPEND, "1")], _INVALID_CONFIG),
        (broker, [("of.no.plugin", APPEND, "1")], _INVALID_CONFIG),
        (broker, [("log.retention.ms", SET, None)], _INVALID_REQUEST),
        (broker, [("min.insync.replicas", SET, "2")], _INVALID_CONFIG),
        ((BROKER, other), [("log.retention.ms", SET, "1")], _INVALID_REQUEST),
        ((BROKER, "-1"), [("log.retention.ms", SET, "1")], _INVALID_REQUEST),
        ((BROKER, ""), [("listeners", SET, "PLAINTEXT://:1")], _INVALID_REQUEST),
        ((BROKER, ""), [("min.insync.replicas", DELETE, None)], _INVALID_CONFIG),
        ((99, "x"), [("a", SET, "1")], _INVALID_REQUEST),
    ]
    with _requests(world) as requests:
        for resource, configs, code in cases:
            equal(requests.alter_incrementally([(resource, configs)]), [code], f"{resource} {configs}")
        twice = (topic, [("retention.ms", SET, "7")])
        found = requests.alter_incrementally([twice, (broker, []), twice])
        equal(found, [_INVALID_REQUEST, 0, _INVALID_REQUEST], "a resource named twice")
        equal(requests.value(topic, "retention.ms")[1] == DYNAMIC_TOPIC, False, "changed by a rejected request")


def test_an_unknown_broker_key_is_stored_as_sensitive(world: World) -> None:
    broker = (BROKER, str(world.cluster.broker_ids[0]))
    with _requests(world) as requests:
        equal(requests.alter_incrementally([(broker, [("of.some.plugin", SET, "5")])]), [0], "set")
        until("described", 10, lambda: "of.some.plugin" in requests.describe(broker)[1])
        entry = requests.describe(broker)[1]["of.some.plugin"]
        equal((entry.value, entry.sensitive, entry.source), (None, True, DYNAMIC_BROKER), "entry")
        equal(requests.alter_incrementally([(broker, [("of.some.plugin", DELETE, None)])]), [0], "deleted")


def test_config_resources_are_listed_by_type(world: World) -> None:
    topic = (TOPIC, unique("listed"))
    topics.create(world.bootstrap, topic[1], 1)
    brokers = {str(broker) for broker in world.cluster.broker_ids}
    with _requests(world) as requests:
        until("the topic is listed", 10, lambda: topic in requests.list_resources(1, [TOPIC])[1])
        code, everything = requests.list_resources(1)
        equal((code, topic in everything), (0, True), "all types")
        for kind in (BROKER, BROKER_LOGGER):
            equal({name for found, name in everything if found == kind}, brokers, f"type {kind} among all")
            equal(sorted(requests.list_resources(1, [kind, kind])[1]), [(kind, b) for b in sorted(brokers)], "alone")
        for kind in (CLIENT_METRICS, GROUP):
            equal(requests.list_resources(1, [kind]), (0, []), f"type {kind}")
        equal(requests.list_resources(0), (0, []), "version 0: client metrics")
        for kind in (0, 1, 99):
            equal(requests.list_resources(1, [TOPIC, kind]), (_UNSUPPORTED_VERSION, []), f"type {kind}")


def test_describe_configs_returns_kafka_error_codes(world: World) -> None:
    topic = (TOPIC, unique("described"))
    topics.create(world.bootstrap, topic[1], 1)
    other = str(world.cluster.broker_ids[1])
    codes = [
        ((TOPIC, unique("nobody")), _UNKNOWN_TOPIC), ((TOPIC, "no topic"), _INVALID_TOPIC),
        ((TOPIC, ""), _INVALID_TOPIC),
        ((BROKER, other), _INVALID_REQUEST), ((BROKER, "x"), _INVALID_REQUEST), ((BROKER, ""), 0),
        ((BROKER_LOGGER, other), _INVALID_REQUEST), ((BROKER_LOGGER, ""), _INVALID_REQUEST),
        ((GROUP, ""), _INVALID_REQUEST), ((GROUP, "nobody"), 0), ((CLIENT_METRICS, ""), _INVALID_REQUEST),
        ((99, "x"), _INVALID_REQUEST),
    ]
    with _requests(world) as requests:
        for resource, code in codes:
            equal(requests.describe(resource)[0], code, str(resource))
        until("the broker knows the topic", 10, lambda: requests.describe(topic)[0] == 0)
        found = requests.describe(topic, ["retention.ms", "retentionx"])[1]
        equal(list(found), ["retention.ms"], "an unknown key is left out")


def test_log_levels_change_while_the_broker_runs(world: World) -> None:
    broker = world.cluster.broker_ids[-1]
    loggers = (BROKER_LOGGER, str(broker))
    with _requests(world, broker) as requests:
        change = requests.alter_incrementally
        equal(change([(loggers, [("root", SET, "WARN")])]), [0], "set")
        equal(requests.value(loggers, "root"), ("WARN", DYNAMIC_LOGGER), "the root's level")
        equal(change([(loggers, [("root", SET, "INFO")])], validate_only=True), [0], "validation")
        equal(requests.value(loggers, "root"), ("WARN", DYNAMIC_LOGGER), "after a validation")
        for configs, code in (
            ([("root", SET, "LOUD")], _INVALID_CONFIG), ([("root", SET, "OFF")], _INVALID_CONFIG),
            ([("no.such.logger", SET, "INFO")], _INVALID_CONFIG), ([("root", DELETE, None)], _INVALID_REQUEST),
            ([("root", APPEND, "INFO")], _INVALID_REQUEST), ([("root", SET, None)], _INVALID_REQUEST),
            ([("root", SET, "INFO"), ("root", SET, "WARN")], _INVALID_REQUEST),
        ):
            equal(change([(loggers, configs)]), [code], str(configs))
        equal(change([((BROKER_LOGGER, "x"), [("root", SET, "INFO")])]), [_INVALID_REQUEST], "not a broker")
        equal(change([(loggers, [("root", SET, "INFO")])]), [0], "back")


def test_debug_level_enables_debug_log_lines(world: World) -> None:
    if isinstance(world.cluster, KafkaNodes) or not isinstance(world.cluster, LocalCluster):
        pytest.skip("needs the logger names and log files of local Ottla processes")
    cluster, broker = world.cluster, world.cluster.broker_ids[-1]
    loggers = (BROKER_LOGGER, str(broker))

    def debug_lines() -> int:
        text = cluster.log(broker)
        return sum(" DEBUG " in line and "ottla_gateway" in line for line in text.splitlines())

    def closed_connections(expected: bool) -> None:
        before = debug_lines()
        _requests(world, broker).__exit__()
        if expected:
            until("a line at DEBUG", 10, lambda: debug_lines() > before)
        else:
            equal(debug_lines(), before, "lines at DEBUG")

    with _requests(world, broker) as requests:
        closed_connections(expected=False)
        equal(requests.alter_incrementally([(loggers, [("ottla_gateway", SET, "DEBUG")])]), [0], "set")
        closed_connections(expected=True)
        equal(requests.alter_incrementally([(loggers, [("ottla_gateway", DELETE, None)])]), [0], "delete")
        equal(requests.value(loggers, "ottla_gateway"), ("INFO", DYNAMIC_LOGGER), "the initial level")
        closed_connections(expected=False)


@pytest.mark.kafka_4_4_home
def test_every_config_key_is_described_as_in_kafka(world: World) -> None:
    if isinstance(world.cluster, KafkaNodes):
        pytest.skip("the target is Kafka itself")
    topic = (TOPIC, unique("compared"))
    broker = (BROKER, str(world.cluster.broker_ids[0]))
    _create_alone(world.bootstrap, topic[1])
    with _requests(world) as requests:
        ours = {"topic": requests.describe(topic)[1], "broker": requests.describe(broker)[1]}
    with one_kafka(kafka_4_4_home()) as kafka, ConfigRequests(kafka.address(1)) as requests:
        _create_alone(kafka.bootstrap, topic[1])
        theirs = {"topic": requests.describe(topic)[1], "broker": requests.describe((BROKER, "1"))[1]}
    for kind in ("topic", "broker"):
        problems = _differences(ours[kind], theirs[kind], _kafka_defaults(kind))
        equal(problems, [], f"{kind} configs")


def _create_alone(bootstrap: str, topic: str) -> None:
    """Creates a topic with one replica and no config overrides."""
    client = topics.admin(bootstrap)
    client.create_topics([NewTopic(topic, 1, 1)])[topic].result(30)


def _kafka_defaults(kind: str) -> dict[str, str]:
    """Returns Kafka's default for each key where Ottla's differs on purpose, or `none` for Ottla-only keys."""
    rows = [line.split("\t") for line in (_KEYS / f"{kind}.tsv").read_text().splitlines()[1:]]
    return {row[0]: row[3] for row in rows if row[3]}


def _differences(ours: Mapping[str, Entry], theirs: Mapping[str, Entry], defaults: Mapping[str, str]) -> list[str]:
    extra = sorted(ours.keys() - theirs.keys() - _AUTHORIZER_KEYS)
    problems = [f"{name}: only in Ottla" for name in extra if defaults.get(name) != "none"]
    for name, kafka in theirs.items():
        our = ours.get(name)
        if our is None:
            problems.append(f"{name}: missing")
            continue
        if our.type != kafka.type or our.sensitive != kafka.sensitive:
            problems.append(f"{name}: type {our.type}, {kafka.type} in Kafka")
        if not our.documentation:
            problems.append(f"{name}: no documentation")
        if name in defaults:
            # A topic config takes its default from its broker synonym.
            stated = [value for _, value, source in kafka.synonyms if source == DEFAULT]
            if (stated or [kafka.value]) != [defaults[name]]:
                problems.append(f"{name}: Kafka's default is {defaults[name]} in the table, but really {stated}")
        elif STATIC in (our.source, kafka.source):
            if _of_default(our) != _of_default(kafka):
                problems.append(f"{name}: default {_of_default(our)}, {_of_default(kafka)} in Kafka")
        elif (our.value, our.source, our.synonyms) != (kafka.value, kafka.source, kafka.synonyms):
            problems.append(f"{name}: {our}, in Kafka {kafka}")
    return problems


def _of_default(entry: Entry) -> list[tuple[str, str | None]]:
    return [(name, value) for name, value, source in entry.synonyms if source == DEFAULT]
