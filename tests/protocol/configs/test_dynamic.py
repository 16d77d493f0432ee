"""Every dynamic broker key is accepted at Kafka's scopes and described, and coordinators apply changed limits."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness.codec import Client, errors
from harness.configs import (
    BROKER,
    BROKER_LOGGER,
    DELETE,
    SET,
    SUBTRACT,
    TOPIC,
    ConfigRequests,
    Resource,
)
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.protocol.classic_group import Group
from harness.protocol.consumer_group import Member
from harness.waiting import until
from protocol.configs.bench import rows

_ONE, _ALL, _LISTENER = (BROKER, "1"), (BROKER, ""), "listener.name.plaintext."
_INVALID_CONFIG, _INVALID_REQUEST = 40, 42
#: Kafka changes these keys only with a listener's prefix.
_STORES = ("ssl.key.", "ssl.keystore.", "ssl.truststore.")
#: Kafka accepts a listener's value of these keys also as a cluster-wide default.
_LISTENER_LIMITS = ("max.connections", "max.connection.creation.rate", "num.network.threads")
#: A change of these keys needs a restart, so only their current value is accepted.
_STATIC = ("listeners", "listener.security.protocol.map")
#: The controllers read these keys, so their values cannot differ between brokers.
_ONLY_FOR_ALL = {"min.insync.replicas": _INVALID_CONFIG, "ottla.partitions.max": _INVALID_REQUEST}
_SAMPLES = {"long": "600000", "int": "1"}


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, binary: Path) -> Iterator[OttlaProcesses]:
    extra = {
        "message.max.bytes": "8000", "group.initial.rebalance.delay.ms": "0", "offsets.topic.num.partitions": "1",
        "transaction.state.log.num.partitions": "1", "transaction.state.log.min.isr": "1",
        "ottla.request.allowed.directories": "/stores",
    }
    with running(OttlaProcesses(binary, brokers=1, extra=extra), request.session) as node:
        yield node


@pytest.fixture
def requests(node: OttlaProcesses) -> Iterator[ConfigRequests]:
    with ConfigRequests(node.address(1)) as requests:
        yield requests


def _alter(requests: ConfigRequests, resource: Resource, name: str, value: str | None, op: int = SET) -> int:
    return requests.alter_incrementally([(resource, [(name, op, value)])])[0]


def test_every_dynamic_key_is_accepted_and_described(requests: ConfigRequests) -> None:
    current = requests.describe(_ONE)[1]
    keys = [row for row in rows("broker") + rows("throttle") if row[6] != "read-only"]
    for resource, prefix in [(_ONE, ""), (_ALL, ""), (_ONE, _LISTENER), (_ALL, _LISTENER)]:
        accepted = {}
        for key, kind, default, _, _, _, mode, *_ in keys:
            if prefix and key not in current:
                continue
            value = _SAMPLES.get(kind, "x") if default in ("null", "auto") else default
            value = current[key].value if key in _STATIC else value
            value = "/stores/x" if key.endswith(".location") else value
            if prefix:
                code = 0 if resource == _ONE or key in _LISTENER_LIMITS else _INVALID_REQUEST
            elif key.startswith(_STORES) or (mode, resource) == ("per-broker", _ALL):
                code = _INVALID_REQUEST
            else:
                refusal = _INVALID_REQUEST if key.startswith("ottla.balancer.") else _ONLY_FOR_ALL.get(key, 0)
                code = refusal if resource == _ONE else 0
            change = [(resource, [(prefix + key, SET, value)])]
            if code:
                assert requests.alter_incrementally(change) == [code], change
            else:
                accepted[prefix + key] = (value, kind == "password")
        changes = [(name, SET, value) for name, (value, _) in accepted.items()]
        assert requests.alter_incrementally([(resource, changes)]) == [0]
        for described in {resource, _ONE}:
            entries = requests.describe(described)[1]
            assert {name: (entries[name].value, entries[name].sensitive) for name in accepted} == {
                name: (None if is_secret else value, is_secret) for name, (value, is_secret) in accepted.items()
            }
            assert not any(value for entry in entries.values() if entry.sensitive for _, value, _ in entry.synonyms)
        changes = [(name, DELETE, None) for name in accepted if name != "min.insync.replicas"]
        assert requests.alter_incrementally([(resource, changes)]) == [0]


def test_only_a_config_change_without_effect_logs_a_warning(node: OttlaProcesses, requests: ConfigRequests) -> None:
    def warnings() -> str:
        return "".join(line for line in node.log(1).splitlines() if "without effect" in line)

    assert not _alter(requests, _ONE, "log.retention.ms", "900000")
    assert not _alter(requests, _ONE, "of.some.plugin", "hunter2")
    assert not _alter(requests, (BROKER_LOGGER, "1"), "kafka.server.ReplicaManager", "WARN")
    until("the warnings", 10, lambda: "of.some.plugin" in warnings() and "ReplicaManager" in warnings())
    assert 'key="log.retention.ms"' not in warnings() and "hunter2" not in node.log(1)


def test_listeners_cannot_be_changed_dynamically(requests: ConfigRequests) -> None:
    for op in (SET, SUBTRACT):
        assert _alter(requests, _ONE, "listeners", "PLAINTEXT://:9092", op) == _INVALID_REQUEST


@pytest.mark.parametrize("level", ["topic", "broker", "cluster"])
def test_coordinators_respect_the_max_message_bytes_of_their_topic(
    node: OttlaProcesses, requests: ConfigRequests, level: str
) -> None:
    client, group = Client(node.address(1)), Group(node.bootstrap, f"classic-{level}", "t")
    names = [f"{number}-".ljust(200, "x") for number in range(50)]
    assert not errors(Member(client, level, ["t"]).join())

    def init(transactional_id: str) -> set[int]:
        client.call("FindCoordinator", 1, Key=transactional_id, KeyType=1)
        return errors(client.call("InitProducerId", 1, TransactionalId=transactional_id, TransactionTimeoutMs=1000))

    until("a transaction coordinator", 30, lambda: not init("short"))
    large: dict[str, Callable[[], bool]] = {
        "classic group": lambda: not errors(group.join(3, Protocols=[dict(Name="range", Metadata=bytes(9000))])),
        "existing consumer group": lambda: not errors(Member(client, level, names).join()),
        "transaction": lambda: not init(level.ljust(9000, "x")),
    }
    changes = {
        "topic": [((TOPIC, name), "max.message.bytes") for name in ("__consumer_offsets", "__transaction_state")],
        "broker": [(_ONE, "message.max.bytes")], "cluster": [(_ALL, "message.max.bytes")],
    }[level]
    assert [what for what, fits in large.items() if fits()] == []
    for resource, key in changes:
        assert not _alter(requests, resource, key, "100000")
    for what, fits in large.items():
        until(f"a large {what}", 10, fits)
    for resource, key in changes:
        assert not _alter(requests, resource, key, None, DELETE)
