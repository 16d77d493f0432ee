"""Everything that a principal, and unauthenticated clients at its address, can do to exhaust a node's resources.

See the guarantee `tenant-fairness`.
"""

import base64
import json
import socket
import struct
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import cache
from http.client import HTTPException
from itertools import count

from harness import requests
from harness.batches import batch_of
from harness.clients.rest import Rest
from harness.codec import Client, Message, encode, errors
from harness.requests import Kind, Op, acl

USER, SOURCE = "bob", "127.0.0.66"
#: A topic of many partitions, and one that validates its payloads. `USER` owns all names with this prefix.
TOPIC, VALIDATED = "bob", "bob-validated"
ACLS = [acl(USER, Op.ALL, kind, TOPIC, prefixed=True) for kind in (Kind.TOPIC, Kind.GROUP, Kind.TRANSACTIONAL_ID)]
#: An attack yields the outcome of each step, and keeps what it holds until it is closed.
Steps = Iterator[object]


def basic_auth(user: str) -> dict[str, str]:
    """Returns the HTTP header that logs `user` in."""
    return {"Authorization": "Basic " + base64.b64encode(f"{user}:{user}-secret".encode()).decode()}


@dataclass(frozen=True)
class Target:
    """The addresses of a node with SASL/PLAIN."""

    kafka: tuple[str, int]
    http: tuple[str, int]
    registry: str = ""

    def connect(self) -> Client:
        """Logs in as `USER`."""
        client = Client(self.kafka, USER, SOURCE)
        client.succeed("SaslHandshake", 1, Mechanism="PLAIN")
        client.succeed("SaslAuthenticate", 1, AuthBytes=f"\0{USER}\0{USER}-secret")
        return client

    def send(self, stack: ExitStack, data: bytes, logs_in: bool = True) -> socket.socket:
        """Opens a connection that sends what fits of `data`, and reads nothing after its login."""
        connection = stack.enter_context(socket.create_connection(self.kafka, 30, (SOURCE, 0)))
        if logs_in:
            connection.sendall(encode("SaslHandshake", 1, dict(Mechanism="PLAIN")))
            connection.sendall(encode("SaslAuthenticate", 1, dict(AuthBytes=f"\0{USER}\0{USER}-secret")))
        connection.settimeout(0.2)
        with suppress(OSError):
            connection.sendall(data)
        return connection


def _hold(target: Target, data: bytes, connections: int, logs_in: bool = True, seconds: int = 5) -> Steps:
    with ExitStack() as stack:
        for _ in range(connections):
            target.send(stack, data, logs_in)
            yield "opened"
        for _ in range(seconds * 10):
            time.sleep(0.1)
            yield None


def unread_responses(target: Target) -> Steps:
    """Queues small requests with a large decoded form behind responses that the attacker never reads."""
    unread = encode("FindCoordinator", 4, dict(CoordinatorKeys=[""] * 5000))
    parked = encode("OffsetFetch", 1, dict(GroupId="g" * 2000, Topics=[dict(Name="t", PartitionIndexes=[0] * 500)]))
    return _hold(target, unread * 9 + parked * 12, 40)


def unfinished_frames(target: Target) -> Steps:
    """Announces large requests and stops sending."""
    return _hold(target, struct.pack(">i", 30 << 20) + bytes(100_000), 8)


def failed_logins(target: Target) -> Steps:
    """Sends large SASL messages that read as requests with a huge decoded form."""
    offsets = dict(GroupId="g" * 32_000, Topics=[dict(Name="t", PartitionIndexes=[0] * 4000)])
    data = encode("SaslHandshake", 0, dict(Mechanism="PLAIN")) + encode("OffsetFetch", 1, offsets)
    return _hold(target, data, 100, logs_in=False, seconds=1)


def idle_connections(target: Target) -> Steps:
    """Opens connections that never log in."""
    return _hold(target, b"", 1500, logs_in=False)


def pipelined_requests(target: Target) -> Steps:
    """Sends denied requests on many connections as fast as they are answered."""
    data = encode("Heartbeat", 0, dict(GroupId="denied")) * 500
    with ExitStack() as stack:
        connections = [target.send(stack, b"") for _ in range(20)]
        while True:
            for connection in connections:
                with suppress(TimeoutError):
                    connection.sendall(data)
                    connection.recv(1 << 20)
            yield "sent"


def large_requests(target: Target) -> Steps:
    """Sends requests with 200,000 denied elements."""
    return _hold(target, _large_request(), 8, seconds=1)


@cache
def _large_request() -> bytes:
    return encode("OffsetFetch", 1, dict(GroupId="denied", Topics=[dict(Name="t", PartitionIndexes=[0] * 200_000)]))


def _repeat(target: Target, api: str, version: int, request: Callable[[str], Message]) -> Steps:
    client = target.connect()
    while True:
        name = f"{TOPIC}-{time.monotonic_ns()}"
        yield f"error {min(errors(client.call(api, version, **request(name))), default=0)}"


def fetch_sessions(target: Target) -> Steps:
    """Opens sessions for partitions of long, unknown topics."""
    rows = [dict(PartitionMaxBytes=1, Partition=index) for index in range(900)]
    return _repeat(target, "Fetch", 7, lambda name: dict(ReplicaId=-1, Topics=[dict(Topic=name * 9, Partitions=rows)]))


def group_ids(target: Target) -> Steps:
    """Commits offsets for new groups with long names."""
    return _repeat(target, "OffsetCommit", 2, lambda name: requests.commit(name.ljust(30_000, "x"), TOPIC))


def transactional_ids(target: Target) -> Steps:
    """Initializes new, long transactional ids."""
    return _repeat(target, "InitProducerId", 1, lambda name: requests.init_producer(name.ljust(30_000, "x")))


def streams_topologies(target: Target) -> Steps:
    """Joins new streams groups, alternately with one subtopology and with many that read the same topic."""
    sizes = (1 + 299 * (number % 2) for number in count())

    def join(name: str) -> Message:
        parts = [dict(SubtopologyId=str(index), SourceTopics=[TOPIC]) for index in range(next(sizes))]
        return dict(
            GroupId=name, MemberId="m", InstanceId=None, RackId=None, RebalanceTimeoutMs=1000, ProcessId="p",
            Topology=dict(Subtopologies=parts), TaskOffsets=None, TaskEndOffsets=None,
        )

    return _repeat(target, "StreamsGroupHeartbeat", 0, join)


def registry_state(target: Target) -> Steps:
    """Stores large metadata with versions and configs, in new contexts."""
    rest, metadata = Rest(target.registry, basic_auth(USER)), {"properties": {str(key): "" for key in range(5000)}}
    while True:
        subject = f":.c{time.monotonic_ns()}:{TOPIC}-value"
        version = {"schema": '"string"', "metadata": metadata}
        yield f"error {rest.error(f'POST /subjects/{subject}/versions', version) or 0}"
        yield f"error {rest.error(f'PUT /config/{subject}', {'defaultMetadata': metadata}) or 0}"


def slow_validation(target: Target) -> Steps:
    """Produces long arrays whose every item is checked against many constraints."""
    schema = {"type": "array", "items": {"allOf": [{"minimum": -bound} for bound in range(200)]}}
    body = {"schemaType": "JSON", "schema": json.dumps(schema)}
    schema_id = Rest(target.registry, basic_auth(USER)).register(f"{VALIDATED}-value", body)
    value = struct.pack(">bi", 0, schema_id) + json.dumps([0] * 2000).encode()
    batch = batch_of([value] * 100).encode()
    data = [dict(Name=VALIDATED, PartitionData=[dict(Records=batch)])]
    yield from _repeat(target, "Produce", 7, lambda _: dict(TransactionalId=None, Acks=1, TopicData=data))


def slow_http_readers(target: Target) -> Steps:
    """Asks for metrics and reads none of them."""
    login = "".join(f"{name}: {value}\r\n" for name, value in basic_auth(USER).items())
    data = f"GET /metrics HTTP/1.1\r\nHost: localhost\r\n{login}\r\n".encode() * 300
    return _hold(Target(target.http, target.http), data, 80, logs_in=False)


ATTACKS: tuple[Callable[[Target], Steps], ...] = (
    unread_responses, unfinished_frames, failed_logins, idle_connections, pipelined_requests, large_requests,
    fetch_sessions, group_ids, transactional_ids, streams_topologies, registry_state, slow_validation,
    slow_http_readers,
)


def attack(target: Target, seconds: float) -> dict[str, Counter[object]]:
    """Repeats all attacks at once, and returns how often each had which outcome."""
    end = time.monotonic() + seconds

    def repeat(steps: Callable[[Target], Steps]) -> Counter[object]:
        outcomes: Counter[object] = Counter()
        while time.monotonic() < end:
            try:
                for outcome in steps(target):
                    outcomes[outcome] += 1
                    if time.monotonic() >= end:
                        break
            except (OSError, HTTPException) as error:
                outcomes[type(error).__name__] += 1
                time.sleep(0.05)
        del outcomes[None]
        return outcomes

    with ThreadPoolExecutor(len(ATTACKS)) as threads:
        return dict(zip((steps.__name__ for steps in ATTACKS), threads.map(repeat, ATTACKS), strict=True))
