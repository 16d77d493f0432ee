"""Nodes without `controller.quorum.voters` form one cluster or refuse to start; they never form several."""

import signal
import socket
import struct
import subprocess
from pathlib import Path

import pytest

from harness import kafka
from harness.clients.librdkafka import round_trip
from harness.ports import free_block
from harness.waiting import until
from protocol.listeners.server import Server, Start


class Settings:
    """A controller without a quorum leader may have outdated users and ACLs."""

    def __init__(self) -> None:
        self._first = free_block(10)

    def client(self, node: int) -> str:
        return f"127.0.0.1:{self._first + node}"

    def controller(self, node: int) -> str:
        return f"127.0.0.1:{self._first + 5 + node}"

    def single(self, node: int) -> str:
        return f"""node.id={node} listeners=PLAINTEXT://{self.client(node)} http.listener=
            group.initial.rebalance.delay.ms=0 offsets.topic.num.partitions=1"""

    def broker(self, node: int, bootstrap: list[int]) -> str:
        return f"""{self.single(node)} process.roles=broker controller.listener.names=CONTROLLER
            controller.quorum.bootstrap.servers={",".join(map(self.controller, bootstrap))}"""

    def combined(self, node: int, bootstrap: list[int]) -> str:
        return f"""{self.broker(node, bootstrap)} process.roles=broker,controller
            listeners=PLAINTEXT://{self.client(node)},CONTROLLER://{self.controller(node)}"""


@pytest.fixture
def settings() -> Settings:
    return Settings()


def assert_refused_without_changes(server: Start, data: Path, settings: str) -> None:
    def files() -> dict[Path, int]:
        return {path: path.stat().st_mtime_ns for path in [data, *data.rglob("*")]}

    before = files()
    assert "larger cluster" in server(data.name, settings).refusal()
    assert files() == before


def test_three_bootstrap_controllers_form_one_cluster_and_two_suffice_to_restart_it(
    server: Start, settings: Settings
) -> None:
    nodes = [server(f"n{n}", settings.combined(n, [1, 2, 3])) for n in (1, 2, 3)]
    nodes.append(server("n4", settings.broker(4, [3])))
    for node in nodes:
        node.ready()
    round_trip(settings.client(4), brokers=4)
    for node in nodes:
        node.stop(signal.SIGKILL)
    assert_refused_without_changes(server, nodes[0].data, settings.single(1))
    assert_refused_without_changes(server, nodes[0].data, settings.combined(1, [1]))
    assert_refused_without_changes(server, nodes[3].data, settings.single(4))
    for node in [server(f"n{n}", settings.combined(n, [1, 2, 3])) for n in (2, 3)]:
        node.ready()


def test_nodes_with_copies_of_a_single_controllers_config_form_no_second_cluster(
    server: Start, settings: Settings
) -> None:
    server("first", settings.combined(1, [1])).ready()
    for copy, message in (
        (settings.combined(2, [2]), f"controller.quorum.voters=2@{settings.controller(2)}"),
        (settings.combined(2, [1]), "larger cluster"),
        (settings.combined(2, [1]) + " node.id=1", "same node.id"),
    ):
        node = server("copy", copy)
        assert message in node.refusal()
        assert not node.data.exists()


def test_controllers_with_different_bootstrap_lists_wait_and_stop_on_sigterm(server: Start, settings: Settings) -> None:
    nodes = [server(f"n{n}", settings.combined(n, [n, n % 3 + 1])) for n in (1, 2, 3)]
    for node in nodes:
        node.wait_for("bootstrap.servers differs")
    for node in nodes:
        assert node.stop() == 0
        assert not node.data.exists()


def test_a_single_node_config_is_refused_once_a_second_broker_has_joined(server: Start, settings: Settings) -> None:
    for _ in range(2):
        first = server("n1", settings.single(1)).ready()
        round_trip(settings.client(1))
        first.stop(signal.SIGKILL)
    first = server("n1", settings.combined(1, [1])).ready()
    server("n2", settings.broker(2, [1])).ready()
    record = first.data / "__cluster_metadata/ottla-members"
    until("the second broker is recorded", 10, lambda: b"alone=false" in record.read_bytes())
    first.stop(signal.SIGKILL)
    assert_refused_without_changes(server, first.data, settings.single(1))


@pytest.mark.full
@pytest.mark.kafka_home
@pytest.mark.parametrize("mode", ["standalone", "no-initial-controllers", "initial-controllers"])
def test_kafka_storage_format_options_decide_whether_a_sole_voter_starts(
    server: Start, settings: Settings, workspace: Path, mode: str
) -> None:
    node = 2 if mode == "standalone" else 1  # Pick the id that has the opposite outcome on an unformatted directory.
    text, file, data = settings.combined(node, [node]), workspace / "server.properties", workspace / "node"
    file.write_text("\n".join([*text.split(), f"log.dirs={data}"]))
    arguments = ["format", "-t", "b3R0bGEtbGF5b3V0cy0wMQ==", "-c", file, f"--{mode}"]
    if mode == "initial-controllers":
        arguments.append(",".join(f"{n}@{settings.controller(n)}:b3R0bGEtbGF5b3V0cy0{n}MQ" for n in (1, 2, 3)))
    kafka.tool(kafka.kafka_home(), "kafka-storage.sh", *arguments)
    if mode == "standalone":
        server("node", text + " CLUSTER_ID=b3R0bGEtbGF5b3V0cy0wMQ==").ready()
    else:
        assert_refused_without_changes(server, data, text)


def test_a_new_controller_names_the_voter_that_never_started(server: Start, settings: Settings) -> None:
    voters = ",".join(f"{node}@{settings.controller(node)}" for node in (1, 2, 3))
    nodes = [server(f"node-{n}", f"{settings.combined(n, [])} controller.quorum.voters={voters}") for n in (1, 2)]
    for node in nodes:
        node.wait_for(f'start the absent ones.* absent="voter 3: no controller responds at {settings.controller(3)}"')


def test_if_zookeeper_is_unreachable_broker_1_runs_alone_and_broker_2_stops(server: Start, settings: Settings) -> None:
    def start(node: int) -> Server:
        shared = f"zookeeper.connect={settings.controller(4)} offsets.topic.replication.factor=1"
        return server(f"node-{node}", f"{settings.single(node).replace('node.id', 'broker.id')} {shared}")

    assert "for ZooKeeper mode: running as a single node" in start(1).ready().log
    assert "  controller.quorum.voters=2@" in start(2).refusal()
    round_trip(settings.client(1))


def _answer_as_zookeeper_with_a_broker(connection: socket.socket) -> None:
    """Opens a session, and then answers each request with success and a list of one child, until the node leaves."""
    with connection, connection.makefile("rb") as requests:
        reply = struct.pack(">ii", 0, 6000)
        is_open = False
        while length := requests.read(4):
            request = requests.read(int.from_bytes(length))
            if is_open:
                reply = request[:4] + struct.pack(">qiii", 0, 0, 1, 1) + b"0"
            is_open = True
            connection.sendall(len(reply).to_bytes(4) + reply)


@pytest.mark.full
@pytest.mark.isolated("net")
def test_broker_1_does_not_serve_before_a_late_zookeeper_shows_another_broker(
    server: Start, settings: Settings
) -> None:
    host = "192.0.2.1"
    subprocess.run(["ip", "address", "add", f"{host}/32", "dev", "lo"], check=True)
    node = server("node", f"{settings.single(1).replace('node.id', 'broker.id')} zookeeper.connect={host}:2181")
    node.wait_for("ZooKeeper does not respond")
    with socket.create_server((host, 2181)) as zookeeper:
        zookeeper.settimeout(30)
        _answer_as_zookeeper_with_a_broker(zookeeper.accept()[0])
    assert " ready nodes=" not in node.log
    assert "another broker uses ZooKeeper" in node.refusal()
