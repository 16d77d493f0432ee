"""Tests the dynamically configurable connection limits."""

import socket
import time
from collections.abc import Iterator

import pytest

from harness.configs import BROKER, DELETE, SET, ConfigRequests
from harness.ottla import OttlaProcesses
from protocol.configs.bench import Bench, check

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
        check(codes == [0], f"deleting {key}: {codes}")
        check(_admitted(bench) == _MANY, f"all connections are accepted without {key}")


def _set(requests: ConfigRequests, bench: Bench, key: str, value: str) -> None:
    broker = bench.cluster.broker_ids[0]
    codes = requests.alter_incrementally([((BROKER, str(broker)), [(key, SET, value)])])
    check(codes == [0], f"{key}={value}: {codes}")


def _admitted(bench: Bench) -> int:
    """Opens `_MANY` connections and returns how many the broker serves."""
    node = bench.cluster.nodes[bench.cluster.broker_ids[0]]
    opened = [socket.create_connection(node.address, timeout=5) for _ in range(_MANY)]
    try:
        return sum(_responds(connection) for connection in opened)
    finally:
        for connection in opened:
            connection.close()
        time.sleep(0.2)  # The broker counts the connections until it notices that they are closed.


def _responds(connection: socket.socket) -> bool:
    """Returns whether the broker responds to ApiVersions v0 on this connection."""
    try:
        connection.sendall(bytes.fromhex("0000000a 0012 0000 00000001 ffff"))
        return len(connection.recv(4)) == 4
    except ConnectionError:
        return False


@pytest.mark.config("max.connections")
def test_total_connections_are_limited(bench: Bench, requests: ConfigRequests) -> None:
    _set(requests, bench, "max.connections", "12")
    # The config connection and leftover clients of earlier tests also count towards the limit.
    found = _admitted(bench)
    check(0 < found <= 11, f"{found} of {_MANY} new connections were accepted")


@pytest.mark.config("max.connections.per.ip")
def test_connections_per_address_are_limited(bench: Bench, requests: ConfigRequests) -> None:
    _set(requests, bench, "max.connections.per.ip", "9")
    found = _admitted(bench)
    check(0 < found <= 8, f"{found} of {_MANY} new connections were accepted")


@pytest.mark.config("max.connections.per.ip.overrides")
def test_max_connections_per_ip_overrides_sets_the_limit_for_one_address(
    bench: Bench, requests: ConfigRequests
) -> None:
    _set(requests, bench, "max.connections.per.ip.overrides", "127.0.0.1:5,10.0.0.1:1")
    found = _admitted(bench)
    check(0 < found <= 4, f"{found} of {_MANY} new connections were accepted")


@pytest.mark.config("max.connection.creation.rate")
@pytest.mark.full
@pytest.mark.timed
def test_the_connection_rate_is_limited(bench: Bench, requests: ConfigRequests) -> None:
    began = time.monotonic()
    check(_admitted(bench) == _MANY, "all connections are accepted")
    check(time.monotonic() - began < 2, "connections are accepted without delay")
    _set(requests, bench, "max.connection.creation.rate", "8")
    began = time.monotonic()
    check(_admitted(bench) == _MANY, "all connections are accepted")
    took = time.monotonic() - began
    check(took > 1, f"{_MANY} connections took only {took:.1f} s with a limit of 8 per second")
