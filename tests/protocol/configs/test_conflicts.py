"""Every broker describes the value that is enforced, whichever node's file sets it, and whenever.

See the guarantee `described-config-is-enforced`.
"""

from collections.abc import Iterable, Mapping

import pytest

from harness import configs, requests, topics
from harness.batches import valid_batch
from harness.codec import errors
from harness.codes import Code
from harness.ottla import OttlaProcesses, Start
from harness.waiting import until

pytestmark = pytest.mark.full

LIMIT_S = 30
MIN_ISR, UNCLEAN = "min.insync.replicas", "unclean.leader.election.enable"
#: For each broker key: the matching topic key, a risky value and a safer value.
DEFAULTS = {
    "log.cleanup.policy": ("cleanup.policy", "compact,delete", "delete"),
    "log.cleaner.delete.retention.ms": ("delete.retention.ms", "1000", "2000"),
    "log.cleaner.max.compaction.lag.ms": ("max.compaction.lag.ms", "10000", "20000"),
    "log.cleaner.min.compaction.lag.ms": ("min.compaction.lag.ms", "1000", "2000"),
    "log.flush.interval.messages": ("flush.messages", "1000", "1"),
    "log.flush.interval.ms": ("flush.ms", "2000", "1000"),
    "log.local.retention.bytes": ("local.retention.bytes", "1000", "-2"),
    "log.local.retention.ms": ("local.retention.ms", "1000", "2000"),
    "log.retention.bytes": ("retention.bytes", "1000", "-1"),
    "log.retention.ms": ("retention.ms", "1000", "3600000"),
    "log.segment.delete.delay.ms": ("file.delete.delay.ms", "1000", "2000"),
}


def connect(cluster: OttlaProcesses, node: int) -> configs.ConfigRequests:
    return configs.ConfigRequests(cluster.address(node))


def start_with_topic(start_cluster: Start, controllers: int, settings: Mapping[str, str]) -> OttlaProcesses:
    """The topic `t` has replicas on brokers 1 and 2. The quorum survives the loss of either."""
    cluster = start_cluster(dict(settings), controllers=controllers)
    assignment = [dict(PartitionIndex=0, BrokerIds=[1, 2])]
    with connect(cluster, 1) as client:
        topic = dict(Name="t", NumPartitions=-1, ReplicationFactor=-1, Assignments=assignment)
        client.succeed("CreateTopics", 4, Topics=[topic], timeoutMs=30_000)
    return cluster


def roll(cluster: OttlaProcesses, nodes: Iterable[int], changes: Mapping[str, str]) -> None:
    for node in nodes:
        cluster.restart_with(node, changes)


def await_described(cluster: OttlaProcesses, broker_key: str, topic_key: str, value: str) -> None:
    for node in filter(cluster.is_running, cluster.broker_ids):
        with connect(cluster, node) as client:
            until(f"{topic_key}={value}", LIMIT_S, lambda: client.value((configs.TOPIC, "t"), topic_key)[0] == value)
            assert client.value((configs.BROKER, str(node)), broker_key)[0] == value


def await_state(cluster: OttlaProcesses, leaders: list[int], isr: list[int]) -> None:
    client = topics.admin(f"{cluster.nodes[3].host}:{cluster.nodes[3].kafka_port}")
    until(f"a leader in {leaders} and ISR {isr}", LIMIT_S, lambda: (found := topics.describe(client, "t"))
          and found[0].leader in leaders and sorted(found[0].isr) == isr)


def produce(cluster: OttlaProcesses) -> int:
    with connect(cluster, 1) as client:
        response = client.call("Produce", 7, **requests.produce_batches("t", {0: valid_batch().encode()}))
    return max(errors(response), default=Code.NONE)


@pytest.mark.parametrize(("controllers", "node", "initial"), [
    pytest.param(0, 3, {}, id="combined", marks=pytest.mark.quick),
    pytest.param(0, 3, {MIN_ISR: "1"}, id="raised"),
    pytest.param(1, 3, {}, id="broker"),
    pytest.param(1, 101, {}, id="controller"),
])
def test_min_insync_replicas_from_a_config_file_is_enforced_until_an_operator_lowers_it(
    start_cluster: Start, controllers: int, node: int, initial: dict[str, str]
) -> None:
    cluster = start_with_topic(start_cluster, controllers, initial)
    roll(cluster, [node], {MIN_ISR: "2"})
    await_described(cluster, MIN_ISR, MIN_ISR, "2")
    cluster.stop(2)
    await_state(cluster, [1], [1])
    assert produce(cluster) == Code.NOT_ENOUGH_REPLICAS

    with connect(cluster, 1) as client:
        assert client.alter_incrementally([((configs.BROKER, ""), [(MIN_ISR, configs.SET, "1")])]) == [Code.NONE]
    until("an acknowledgement", LIMIT_S, lambda: produce(cluster) == Code.NONE)
    cluster.restart(2)
    roll(cluster, [node], {})
    await_described(cluster, MIN_ISR, MIN_ISR, "1")


@pytest.mark.parametrize(("controllers", "values", "enforced"), [
    (0, {1: "true", 2: "true", 3: "true"}, "true"),
    (0, {1: "true", 2: "true"}, "false"),
    (1, {101: "true"}, "true"),
    (1, {101: "true", 3: "false"}, "false"),
    (1, {1: "true", 2: "true", 3: "true"}, "false"),
])
def test_unclean_elections_follow_the_value_that_describe_configs_returns(
    start_cluster: Start, controllers: int, values: dict[int, str], enforced: str
) -> None:
    cluster = start_with_topic(start_cluster, controllers, {})
    for node, value in values.items():
        roll(cluster, [node], {UNCLEAN: value})
    await_described(cluster, UNCLEAN, UNCLEAN, enforced)
    await_state(cluster, [1, 2], [1, 2])
    cluster.stop(2)
    await_state(cluster, [1], [1])
    cluster.kill(1)
    cluster.restart(2)
    await_state(cluster, *(([2], [2]) if enforced == "true" else ([-1], [])))


@pytest.mark.parametrize("controllers", [0, 1])
@pytest.mark.parametrize("source", ["file", "dynamic"])
def test_if_brokers_have_different_defaults_the_safest_one_applies(
    start_cluster: Start, controllers: int, source: str
) -> None:
    cluster = start_with_topic(start_cluster, controllers, {key: risky for key, (_, risky, _) in DEFAULTS.items()})
    until("a record without a key is refused", LIMIT_S, lambda: produce(cluster) == Code.INVALID_RECORD)
    if source == "file":
        roll(cluster, [3], {key: safer for key, (_, _, safer) in DEFAULTS.items()})
    else:
        changes = [(key, configs.SET, safer) for key, (_, _, safer) in DEFAULTS.items()]
        with connect(cluster, 3) as client:
            assert client.alter_incrementally([((configs.BROKER, "3"), changes)]) == [Code.NONE]
    for key, (topic_key, _, safer) in DEFAULTS.items():
        await_described(cluster, key, topic_key, safer)
        until(f"a warning of {key}", LIMIT_S, lambda key=key: f'key="{key}"' in cluster.log(1))
    assert produce(cluster) == Code.NONE


def test_a_per_broker_config_is_refused_if_a_safer_value_would_overrule_it(start_cluster: Start) -> None:
    cluster = start_with_topic(start_cluster, 0, {key: safer for key, (_, _, safer) in DEFAULTS.items()})
    one, everyone = (configs.BROKER, "1"), (configs.BROKER, "")
    with connect(cluster, 1) as client:
        for key, (topic_key, risky, _) in DEFAULTS.items():
            change = [(key, configs.SET, risky)]
            assert client.alter_incrementally([(one, change)]) == [Code.INVALID_REQUEST], key
            assert client.alter([(one, [(key, risky)])]) == [Code.INVALID_REQUEST], key
            assert client.alter_incrementally([(everyone, change)]) == [Code.NONE], key
            await_described(cluster, key, topic_key, risky)
            assert client.alter_incrementally([(one, change)]) == [Code.NONE], key


def test_config_changes_that_would_have_no_effect_are_refused(start_cluster: Start) -> None:
    with connect(start_cluster(brokers=1), 1) as client:
        for broker, key, value, expected in [
            ("1", UNCLEAN, "true", Code.INVALID_REQUEST),
            ("1", UNCLEAN, "false", Code.NONE),
            ("1", "log.retention.ms", "-1", Code.NONE),
            ("", "log.retention.ms", "1000", Code.INVALID_REQUEST),
            ("", "log.retention.ms", "-1", Code.NONE),
        ]:
            change = ((configs.BROKER, broker), [(key, configs.SET, value)])
            assert client.alter_incrementally([change]) == [expected], change


def test_appending_to_the_default_cleanup_policy_does_not_turn_deletion_on(start_cluster: Start) -> None:
    key, everyone = "log.cleanup.policy", (configs.BROKER, "")
    with connect(start_cluster({key: "compact"}, brokers=1), 1) as client:
        assert client.alter_incrementally([(everyone, [(key, configs.APPEND, "compact")])]) == [Code.NONE]
        assert client.value(everyone, key)[0] == "compact"


@pytest.mark.parametrize(("controllers", "node"), [(0, 3), (1, 101)])
def test_delete_topic_enable_false_on_one_node_applies_to_the_whole_cluster(
    start_cluster: Start, controllers: int, node: int
) -> None:
    cluster, key = start_with_topic(start_cluster, controllers, {}), "delete.topic.enable"
    roll(cluster, [node], {key: "false"})
    with connect(cluster, 1) as client:
        until(f"{key}=false", LIMIT_S, lambda: client.value((configs.BROKER, "1"), key)[0] == "false")
        response = client.call("DeleteTopics", 4, TopicNames=["t"], TimeoutMs=30_000)
    assert set(errors(response)) == {Code.TOPIC_DELETION_DISABLED}
