"""The limits on connections, which change while the broker runs."""

import socket
import time
from collections.abc import Iterator

import pytest

from compat.by_hand.requests import BROKER, DELETE, SET, ConfigRequests
from configs.bench import Bench, check
from harness.ottla import OttlaProcesses

_MANY = 20


@pytest.fixture
def bench(shared_cluster: OttlaProcesses) -> Bench:
    return Bench(shared_cluster)


@pytest.fixture
def requests(request: pytest.FixtureRequest, bench: Bench) -> Iterator[ConfigRequests]:
    """A connection opened before the limit is set. Afterwards the limit is removed, and must no longer apply."""
    (key,) = request.node.get_closest_marker("config").args
    broker = bench.cluster.broker_ids[0]
    with bench.requests(broker) as requests:
        yield requests
        codes = requests.alter_incrementally([((BROKER, str(broker)), [(key, DELETE, None)])])
        check(codes == [0], f"take {key} back: {codes}")
        check(_admitted(bench) == _MANY, f"without {key} all come in")


def _set(requests: ConfigRequests, bench: Bench, key: str, value: str) -> None:
    broker = bench.cluster.broker_ids[0]
    codes = requests.alter_incrementally([((BROKER, str(broker)), [(key, SET, value)])])
    check(codes == [0], f"{key}={value}: {codes}")


def _admitted(bench: Bench) -> int:
    """How many of many new connections stay open."""
    node = bench.cluster.nodes[bench.cluster.broker_ids[0]]
    opened = [socket.create_connection((node.host, node.kafka_port), timeout=5) for _ in range(_MANY)]
    try:
        return sum(_answers(connection) for connection in opened)
    finally:
        for connection in opened:
            connection.close()
        time.sleep(0.2)  # The broker counts them until it sees their end.


def _answers(connection: socket.socket) -> bool:
    """Whether ApiVersions 0 is answered."""
    try:
        connection.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))
        return len(connection.recv(4)) == 4
    except ConnectionError:
        return False


@pytest.mark.config("max.connections")
def test_so_many_connections_are_open(bench: Bench, requests: ConfigRequests) -> None:
    _set(requests, bench, "max.connections", "12")
    # Others may hold some: the one that asks, and clients of tests before that close later.
    found = _admitted(bench)
    check(0 < found <= 11, f"{found} of {_MANY} came in beside ours")


@pytest.mark.config("max.connections.per.ip")
def test_so_many_connections_of_one_address(bench: Bench, requests: ConfigRequests) -> None:
    _set(requests, bench, "max.connections.per.ip", "9")
    found = _admitted(bench)
    check(0 < found <= 8, f"{found} of {_MANY} came in beside ours")


@pytest.mark.config("max.connections.per.ip.overrides")
def test_another_limit_for_one_address(bench: Bench, requests: ConfigRequests) -> None:
    _set(requests, bench, "max.connections.per.ip.overrides", "127.0.0.1:5,10.0.0.1:1")
    found = _admitted(bench)
    check(0 < found <= 4, f"{found} of {_MANY} came in beside ours")


@pytest.mark.config("max.connection.creation.rate")
@pytest.mark.full
@pytest.mark.alone
def test_so_many_connections_come_in_a_second(bench: Bench, requests: ConfigRequests) -> None:
    began = time.monotonic()
    check(_admitted(bench) == _MANY, "all come in")
    check(time.monotonic() - began < 2, "at once")
    _set(requests, bench, "max.connection.creation.rate", "8")
    began = time.monotonic()
    check(_admitted(bench) == _MANY, "all come in")
    took = time.monotonic() - began
    check(took > 1, f"{_MANY} at 8 a second, a second's worth at once, came in within {took:.1f} s")
