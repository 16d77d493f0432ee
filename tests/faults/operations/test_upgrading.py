"""The section "Upgrading" of docs/operations/procedures.md."""

import socket
import socketserver
import struct
import tarfile
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import ConfigResource, ResourceType

from faults.operations.previous_version import (
    CONFIG,
    CONFIG_VALUE,
    GROUP,
    LIMIT_S,
    OFFSET,
    SETTINGS,
    TOPIC,
    VALUES,
    produce,
)
from harness import http, topics
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.waiting import until

MISMATCH = "does not speak version 5 of the inter-node protocol"
_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _SETTINGS = 0, 1, 4
_END_STREAM, _END_HEADERS = 1, 4


def test_data_directories_of_protocol_version_1_open(binary: Path) -> None:
    cluster = OttlaProcesses(binary, extra=SETTINGS)
    with tarfile.open(Path(__file__).with_name("data-36b187a.tar.xz")) as archive:
        archive.extractall(cluster.directory)
    with cluster:
        topics.wait_in_sync(cluster, TOPIC)
        admin, resource = topics.admin(cluster.bootstrap), ConfigResource(ResourceType.TOPIC, TOPIC)
        assert admin.describe_configs([resource])[resource].result(LIMIT_S)[CONFIG].value == str(CONFIG_VALUE)
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": GROUP})
        assert consumer.committed([TopicPartition(TOPIC, 0)], LIMIT_S)[0].offset == OFFSET
        consumer.close()
        assert "deleted" not in topics.describe_all(admin)
        topics.create(cluster.bootstrap, "created-later", 1)

        # The rolling procedure, on stores that now hold entries of both versions.
        for node in cluster.node_ids:
            cluster.stop(node)
            cluster.restart(node)
            topics.wait_in_sync(cluster, TOPIC)
            assert http.metric(cluster.nodes[node].http, "ottla_controller_stale_store") == 0
        produce(cluster.bootstrap, [b"new"])
        assert [record.value for record in LogReader(cluster.bootstrap, TOPIC)] == [*VALUES, b"new"]


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def _headers(stream: int, flags: int, fields: dict[str, str]) -> bytes:
    block = "".join(f"\0{len(name):c}{name}{len(value):c}{value}" for name, value in fields.items())
    return _frame(_HEADERS, flags | _END_HEADERS, stream, block.encode())


@pytest.fixture
def old_controller() -> Iterator[Callable[[int, int], None]]:
    """Fakes a version 1 controller that responds to every call with one gRPC status, and an empty message if OK."""

    def serve(port: int, status: int) -> None:
        def response(stream: int) -> bytes:
            head, tail = {":status": "200", "content-type": "application/grpc"}, {"grpc-status": str(status)}
            if status:
                return _headers(stream, _END_STREAM, head | tail)
            return _headers(stream, 0, head) + _frame(_DATA, 0, stream, bytes(5)) + _headers(stream, _END_STREAM, tail)

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                with suppress(ConnectionError):
                    self.rfile.read(len(_PREFACE))
                    self.wfile.write(_frame(_SETTINGS, 0, 0))
                    while head := self.rfile.read(9):
                        self.rfile.read(int.from_bytes(head[:3]))
                        if head[3] == _HEADERS:
                            self.wfile.write(response(int.from_bytes(head[5:])))

        class Server(socketserver.ThreadingTCPServer):
            allow_reuse_address = daemon_threads = True

        server = stack.enter_context(Server(("127.0.0.1", port), Handler))
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        stack.callback(server.shutdown)

    with ExitStack() as stack:
        yield serve


# A version 1 controller reports no version to its peers, and returns UNIMPLEMENTED (12) to new brokers.
@pytest.mark.parametrize(("node", "status"), [(102, 0), (1, 12)], ids=["controller", "broker"])
def test_a_new_node_exits_beside_an_old_controller(
    binary: Path, old_controller: Callable[[int, int], None], node: int, status: int
) -> None:
    cluster = OttlaProcesses(binary, brokers=1, controllers=3)
    old_controller(cluster.nodes[101].controller_port, status)
    try:
        cluster.start_node(node)
        assert cluster.wait_for_exit(node, LIMIT_S) > 0
        assert MISMATCH in cluster.log_path(node).read_text()
    finally:
        cluster.close(failed=False)


def test_a_broker_refused_by_an_old_controller_writes_nothing(
    binary: Path, old_controller: Callable[[int, int], None]
) -> None:
    cluster = OttlaProcesses(binary, brokers=1, controllers=1, extra={"cluster.id": "upgraded"})
    old_controller(cluster.nodes[101].controller_port, 12)
    try:
        cluster.start_node(1)
        assert cluster.wait_for_exit(1, LIMIT_S) > 0
        assert MISMATCH in cluster.log_path(1).read_text()
        assert not cluster.data_dir(1).exists()
    finally:
        cluster.close(failed=False)


def test_a_running_controller_rejects_an_old_broker(start_cluster: Callable[..., OttlaProcesses]) -> None:
    cluster = start_cluster(brokers=1)
    call = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": "/ottla.controller.v1.Controller/Execute"}
    with socket.create_connection(("127.0.0.1", cluster.nodes[1].controller_port)) as connection:
        connection.sendall(_PREFACE + _frame(_SETTINGS, 0, 0) + _headers(1, _END_STREAM, call))
        until("the error", LIMIT_S, lambda: f"a broker {MISMATCH}" in cluster.log_path(1).read_text())
    assert cluster.is_serving(1)
