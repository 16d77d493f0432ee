"""Calls every route on every kind of listener as callers without rights. The rules are in docs/SECURITY.md.

Routes are discovered from the node and the sources, so a new route fails until it has a row. The requests aim at the
cluster or at bob's resources. With allow.everyone.if.no.acl.found, bob's ACLs protect his resources, and the cluster
resource is open to all.
"""

import re
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from requests import Response

from features.security import grpc
from harness import requests
from harness.authorized import AuthorizedNode
from harness.clients.web_console import Site
from harness.codec import Client, Message, errors, schemas
from harness.plugins.failures import running
from harness.ports import free_block
from harness.protocol.permissions import GROUP, OPEN, ROWS, TOPIC, TXN, C, G, Row, T, X
from harness.requests import CLUSTER, DENIED, Op, acl
from harness.waiting import until

ROOT, SUBJECT, DELETED, SECRET = Path(__file__).parents[4], f"{TOPIC}-value", "matrix-deleted", "matrix_content"
#: The callers. NOBODY does not log in, TENANT owns a prefix, and FALLBACK has no ACLs on a node with
#: allow.everyone.if.no.acl.found.
CALLERS = NOBODY, TENANT, FALLBACK = "", "alice", "no_acl"
each_caller = pytest.mark.parametrize("user", CALLERS, ids=["anonymous", "tenant", "fallback"], scope="module")
OWNERS = [acl(u, Op.ALL, kind, name, True) for u, name in (("bob", "matrix-"), (TENANT, "own-")) for kind in (T, G, X)]

BEFORE_LOGIN = {"ApiVersions", "SaslHandshake", "SaslAuthenticate"}
BY_DELETED_ID = ("CheckDeletedTopic", "UndeleteTopic", "PurgeTopic")
#: For these APIs, a permission on the cluster, which allow.everyone.if.no.acl.found grants, replaces the permission on
#: the topic or group.
OR_CLUSTER = {"CreateTopics", "DeleteTopics", *BY_DELETED_ID}
_TLS = requests.set_config(4, "1", "listener.name.users.ssl.truststore.location", "/none") | dict(ValidateOnly=True)
NEVER_BY_FALLBACK = [
    *(row for row in ROWS if row.api in ("AlterUserScramCredentials", "AddRaftVoter")),
    Row("AlterMirror", {C: Op.ALTER}, dict(Name="none", Action="pause")),
    Row("CreateAcls", {C: Op.ALTER}, dict(Creations=[acl("bob", Op.DESCRIBE, C, CLUSTER)])),
    Row("IncrementalAlterConfigs", {C: Op.ALTER_CONFIGS}, _TLS),
    Row("AlterConfigs", {C: Op.ALTER_CONFIGS}, dict(ValidateOnly=True, Resources=[
        dict(_TLS["Resources"][0], Configs=[dict(Name="listener.name.users.ssl.truststore.location", Value="/none")]),
    ])),
]
KAFKA = [
    *(row for row in ROWS if row not in NEVER_BY_FALLBACK), *NEVER_BY_FALLBACK,
    *(Row(api, {}, request) for api, request in OPEN.items()),
    *(Row(api, {}, {}) for api in ("DescribeHealth", "DescribeClients", "ListDeletedTopics")),
    Row("DiagnoseGroups", {G: Op.DESCRIBE}, dict(GroupIds=[GROUP])),
    Row("DescribeEvents", {}, dict(Limit=1000, Node=-1)),
    Row("DescribeBalancer", {C: Op.DESCRIBE}, dict(Broker=-1, Topic=None)),
    *(Row(api, {C: Op.DESCRIBE}, {}) for api in ("ListStrays", "DescribeMirrors", "DescribeScrub")),
    *(Row(api, {C: Op.ALTER}, {}) for api in (
        "PurgeStrays", "ImportStrays", "RestoreTopic", "StartScrub", "StartBalancer", "AlterBrokerFlag",
        "AlterReplicationFactor", "AdoptTopics",
    )),
    *(Row(api, {T: Op.DELETE if api == "PurgeTopic" else Op.CREATE}, {}) for api in BY_DELETED_ID),
]
#: Admission is per connection, so one check covers all of these methods: only nodes may call them.
GRPC = {
    "Controller": "Execute Session Subscribe DescribeQuorum Balancer CheckLogins",
    "Peer": "Exchange",
    "Raft": "Identify PreVote Vote AppendEntries Heartbeats InstallSnapshot Watch TransferLeader Ping Pings",
    "Replication": "Replicate",
}
IDENTITIES = (b'"Node"', b'{"User":{"name":"admin","address":"127.0.0.1"}}')

#: HTTP routes by the callers that they serve. The query of a POST is also its form.
PUBLIC, LOGIN, ON_CLUSTER, OWNER = CALLERS, (TENANT, FALLBACK), (FALLBACK,), ()
HTTP = {
    ("http", PUBLIC): "GET:/healthz GET:/readyz GET:/assets/{name} GET:/login POST:/logout",
    ("http", (NOBODY, FALLBACK)): "GET:/metrics",  # A login asks for all series.
    ("http", LOGIN): """
        GET:/ POST:/login?user={user}&password={user}-secret GET:/brokers GET:/brokers/{id}
        GET:/topics GET:/topics/+new GET:/topics/+deleted GET:/groups GET:/clients GET:/events GET:/registry
        GET:/transactions""",
    ("http", ON_CLUSTER): """
        GET:/metrics/cluster GET:/brokers/balancer GET:/brokers/{id}/configs GET:/mirrors GET:/security
        GET:/security/acls GET:/security/quotas POST:/security/quotas?user=bob&key=producer_byte_rate
        POST:/topics/+new?name=matrix-new POST:/topics/{topic}/delete?confirm={topic}""",
    ("http", OWNER): """
        GET:/topics/{topic} GET,POST:/topics/{topic}/settings?key=retention.ms&value=987654321
        POST:/topics/{topic}/grow?partitions=2 GET,POST:/topics/{topic}/messages GET:/topics/{topic}/download
        GET:/topics/{topic}/value?partition=0&offset=0 GET,POST:/topics/{topic}/produce GET,POST:/topics/{topic}/resend
        POST:/topics/{topic}/empty?confirm={topic}
        POST:/topics/+deleted?id={deleted} GET:/groups/view?id={group} POST:/groups/delete?id={group}
        GET,POST:/groups/reset?id={group}&to=earliest GET:/groups/topology?id={group} GET:/clients/{instance}?user=bob
        GET:/registry/view?subject={subject} POST:/transactions?id={txn} POST:/security?name=bob&delete=1
        POST:/security/acls?type=cluster&name=kafka-cluster&pattern=literal&principal=User:bob&host=*&{permission}""",
    ("registry", LOGIN): """
        GET:/ GET:/schemas GET:/subjects GET:/contexts GET:/schemas/types GET:/v1/metadata/id GET:/v1/metadata/version
        GET:/associations/resources/{namespace}/{name} GET:/config GET:/mode""",
    ("registry", ON_CLUSTER): "PUT,DELETE:/config PUT,DELETE:/mode DELETE:/contexts/{context}",
    ("registry", OWNER): """
        GET:/schemas/ids/{id} GET:/schemas/ids/{id}/schema GET:/schemas/ids/{id}/subjects GET:/schemas/ids/{id}/versions
        GET:/schemas/guids/{guid} GET:/schemas/guids/{guid}/ids POST,DELETE:/subjects/{subject}
        GET:/subjects/{subject}/metadata GET,POST:/subjects/{subject}/versions
        GET,DELETE:/subjects/{subject}/versions/{version} GET:/subjects/{subject}/versions/{version}/schema
        GET:/subjects/{subject}/versions/{version}/referencedby POST:/compatibility/subjects/{subject}/versions
        POST:/compatibility/subjects/{subject}/versions/{version} GET,PUT,DELETE:/config/{subject}
        GET,PUT,DELETE:/mode/{subject}""",
}
HTTP_ROWS = [
    (port, method, target, served) for (port, served), text in HTTP.items()
    for methods, target in re.findall(r"([A-Z,]+):(\S+)", text) for method in methods.split(",")
]


class Node(AuthorizedNode):
    """A node with every kind of listener. The two whose names end in "guests" have no login."""

    def __init__(self, binary: Path, fallback: bool = False, implicit: bool = False) -> None:
        super().__init__("ottla", binary)
        names, first = ("clients", "controller_guests", "registry"), free_block(3)
        self.ports = {name: self._port + at for at, name in enumerate(("users", "guests", "controller", "http"))}
        self.ports |= {name: first + at for at, name in enumerate(names)}
        self.listeners = ["users", "clients"] + ([] if implicit else ["guests", "controller", "controller_guests"])
        values = dict(re.findall(r"(\S+?)=(.*)", self._config.read_text()))
        values |= {
            "listeners": ",".join(f"{name.upper()}://127.0.0.1:{self.ports[name]}" for name in self.listeners),
            "listener.security.protocol.map": ",".join(
                f"{name.upper()}:{'' if 'guests' in name else 'SASL_'}PLAINTEXT" for name in self.listeners
            ),
            "listener.name.clients.plain.sasl.jaas.config": values["listener.name.users.plain.sasl.jaas.config"],
            "controller.listener.names": "CONTROLLER,CONTROLLER_GUESTS", "ottla.http.security.listener.name": "CLIENTS",
            "ottla.schema.registry.listener": f"127.0.0.1:{self.ports['registry']}",
            "allow.everyone.if.no.acl.found": str(fallback).lower(),
        }
        kept = (key for key in values if not (implicit and re.search("controller|roles|authorizer|super", key)))
        self._config.write_text("".join(f"{key}={values[key]}\n" for key in kept))

    def is_serving(self, node: int) -> bool:
        with suppress(OSError):
            self.admin = self.connect("admin")
            return True
        return False

    def listening(self) -> set[int]:
        """Returns the ports on which the process listens."""
        process, sockets = Path(f"/proc/{self._processes[1].pid}"), set()
        for descriptor in process.glob("fd/*"):
            with suppress(FileNotFoundError):
                sockets.add(str(descriptor.readlink()))
        rows = [line.split() for table in process.glob("net/tcp*") for line in table.read_text().splitlines()]
        return {int(row[1][-4:], 16) for row in rows if row[3] == "0A" and f"socket:[{row[9]}]" in sockets}

    def web(self, port: str, user: str, method: str, target: str) -> Response:
        site = Site(("127.0.0.1", self.ports[port]), (user, f"{user}-secret") if user else None)
        schema = dict(schema=f'{{"type":"fixed","name":"{SECRET}","size":1}}')
        body = dict(json=dict(mode="READWRITE", compatibility="FULL") if method == "PUT" else schema)
        body = body if port == "registry" else dict(data=re.findall(r"[?&](\w+)=([^&]*)", target) or {"none": ""})
        body = body if method in ("POST", "PUT") else {}
        return site.session.request(method, site.url + target[1:], timeout=20, allow_redirects=False, **body)

    def populate(self) -> None:
        """Creates bob's resources, and gives him and the tenant their prefixes."""
        self.set_acls(*OWNERS)
        for topic in (TOPIC, DELETED):
            self.ensure_topic(topic)
            self.retry("Produce", 9, requests.produce(topic))
        self.admin.succeed("DeleteTopics", 5, TopicNames=[DELETED], TimeoutMs=10_000)
        (deleted,) = self.admin.succeed("ListDeletedTopics", 0)["Topics"]
        self.deleted = dict(TopicId=deleted["TopicId"], Index=deleted["Index"], TimeoutMs=10_000)
        for key_type in (0, 1):
            self.retry("FindCoordinator", 1, dict(Key="any", KeyType=key_type))
        self.retry("OffsetCommit", 8, requests.commit(GROUP, TOPIC))
        self.retry("InitProducerId", 4, requests.init_producer(TXN))
        until("the subject", 30, lambda: self.web("registry", "bob", "POST", f"/subjects/{SUBJECT}/versions").ok)

    def state(self) -> list[object]:
        """Returns what bob owns, as the super user sees it."""
        apis = ("OffsetFetch", "DescribeConfigs", "DescribeAcls", "DescribeTransactions", "Metadata")
        rows, topic_id = [next(row for row in ROWS if row.api == api) for api in apis], self.ensure_topic(TOPIC)
        return [
            *(self.admin.call(row.api, self.admin.served()[row.api][-1], **_fields(row, topic_id)) for row in rows),
            self.admin.call("ListOffsets", 7, **requests.list_offsets(TOPIC)), self.admin.call("ListDeletedTopics", 0),
            *(self.web("registry", "admin", "GET", path).text for path in ("/schemas", f"/config/{SUBJECT}")),
        ]


@pytest.fixture(scope="module")
def node(request: pytest.FixtureRequest, binary: Path, user: str) -> Iterator[Node]:
    """A node for one caller. Without allow.everyone.if.no.acl.found, none of bob's resources may change."""
    with running(Node(binary, fallback=user == FALLBACK), request.session) as node:
        node.populate()
        before = node.state()
        yield node
        assert user == FALLBACK or node.state() == before


def _fields(row: Row, topic_id: bytes) -> Message:
    return row.request(topic_id) if callable(row.request) else row.request


def _call(port: int, user: str, api: str, version: int, **fields: object) -> Message | None:
    """Sends a request on a new connection. Returns None if the node refuses the login or closes the connection."""
    with Client(("127.0.0.1", port)) as client, suppress(ConnectionError):
        if user and (
            errors(client.call("SaslHandshake", 1, Mechanism="PLAIN"))
            or errors(client.call("SaslAuthenticate", 1, AuthBytes=f"\0{user}\0{user}-secret"))
        ):
            return None
        return client.call(api, version, **fields)
    return None


def _versions(port: int, user: str) -> dict[int, int]:
    """Returns the newest version by key, including the private APIs."""
    response = _call(port, user, "ApiVersions", 3, ClientSoftwareName="ottla-client", ClientSoftwareVersion="1")
    return {row["ApiKey"]: row["MaxVersion"] for row in response["ApiKeys"]} if response else {}


def _acts_as_node(port: int, user: str) -> list[bool]:
    fields = dict(ClientSoftwareName="test", ClientSoftwareVersion="1")
    declared = (_call(port, user, "ApiVersions", 3, **fields, tags={20_309: identity}) for identity in IDENTITIES)
    return [grpc.admits(port, user=user), *(response is not None for response in declared)]


def _leaks(request: object, response: object) -> bool:
    return any(name in str(response) and name not in str(request) for name in (TOPIC, GROUP, TXN, DELETED, SECRET))


def test_every_http_route_in_the_source_code_is_in_the_access_table() -> None:
    def read(*patterns: str) -> str:
        return "".join(path.read_text() for pattern in patterns for path in ROOT.glob(pattern))

    assert set(re.findall(r"message (\w+)Request ", read("crates/common/wire/admin.in"))) <= {row.api for row in KAFKA}
    services = re.findall(r"(?ms)^service (\w+)(.*?)^}", read("proto/**/*.proto"))
    assert {name: " ".join(re.findall(r"\brpc (\w+)", body)) for name, body in services} == GRPC
    found, routers = set(), read("crates/node/server/src/**/*.rs", "crates/web/*/src/**/*.rs")
    assert not re.search(r"\.(nest|nest_service|route_service)\(", routers), "these routes cannot be discovered"
    for call in routers.split(".route(")[1:]:
        path, handlers = re.match(r'(?s)\s*(?:&format!\()?"(.*?)"(.*?)(?:\n}|\Z)', call).groups()
        methods = re.findall(r"\b(get|post|put|delete|patch|head|options|any|on)\(", handlers) or ["unknown"]
        found |= {("http", method.upper(), path) for method in methods}
    table = read("crates/web/registry/src/api/routes.rs").partition("const ROUTES")[2].partition("\n];")[0]
    for method, path in re.findall(r'(?m)^ +\w+\(\s*(?:"([A-Z]+)",\s*)?"(.*?)"', table):
        found |= {("registry", method or "GET", "/" + re.sub(optional, "", path)) for optional in (r"\?", r"/{\w+\?}")}
    assert found == {(port, method, target.partition("?")[0]) for port, method, target, _ in HTTP_ROWS}


@each_caller
def test_every_http_route_serves_only_authorized_callers(node: Node, user: str) -> None:
    schema, wrong = node.web("registry", "bob", "GET", f"/subjects/{SUBJECT}/versions/1").json(), []
    deleted = urlsafe_b64encode(node.deleted["TopicId"]).decode().rstrip("=")
    values = schema | dict(
        topic=TOPIC, group=GROUP, txn=TXN, user=user, name="logo.svg", namespace="-", context=".none", deleted=deleted,
        instance=deleted, permission="operation=describe&permission=allow",
    )
    for port, method, template, served in sorted(HTTP_ROWS, key=lambda row: user in row[3]):  # Refusals come first.
        response = node.web(port, user, method, target := template.format_map(values))
        refusals = (401, 403, 404) if user else (401,)  # A hidden resource looks like a missing one.
        is_right = response.status_code < 400 if user in served else response.status_code in refusals
        if not is_right or (user != FALLBACK and _leaks(target, response.text)):
            wrong.append(f"{port} {method} {target}: {response.status_code}")
    assert not wrong, "\n".join(wrong)


@each_caller
def test_every_api_on_every_kafka_listener_serves_only_authorized_callers(node: Node, user: str) -> None:
    assert node.listening() == set(node.ports.values())
    assert all(_acts_as_node(node.ports["users"], "admin")) and grpc.admits(node.ports["controller"], user="admin")
    wrong, topic_id, newest = [], node.ensure_topic(TOPIC), _versions(node.ports["users"], "admin")
    for listener in (name for name in node.listeners if user != TENANT or "guests" not in name):
        port, is_open = node.ports[listener], "guests" in listener
        login, served = NOBODY if is_open else user, _versions(port, NOBODY if is_open else "admin")
        assert served or listener == "controller_guests"  # Only the first controller listener has Kafka APIs.
        assert served.keys() <= {schemas()[row.api].key for row in KAFKA}, f"an API of {listener} has no row"
        assert not any(_acts_as_node(port, login)), listener
        for row in KAFKA if served else KAFKA[:1]:  # The refusal is per connection, and delayed.
            key, is_granted = schemas()[row.api].key, user == FALLBACK and row not in NEVER_BY_FALLBACK
            request = node.deleted if row.api in BY_DELETED_ID else _fields(row, topic_id)
            response = _call(port, login, row.api, (newest | served)[key], **request)
            is_denied = bool(errors(response) & set(DENIED.values()))
            if not (login or is_open):
                is_right = response is None or row.api in BEFORE_LOGIN
            elif key not in served or response is None:
                is_right = key not in served and response is None
            elif row.listing or not row.needs or (is_granted and row.api in OR_CLUSTER):
                is_right = True
            elif (is_granted and C in row.needs) or (user == TENANT and row.needs.get(C) == Op.IDEMPOTENT_WRITE):
                is_right = not is_denied  # WRITE on any topic permits idempotence, and ALTER permits WriteTxnMarkers.
            else:  # A controller refuses TLS settings from everyone.
                is_right = is_denied or "only the broker can check it" in str(response)
            if not is_right or (user != FALLBACK and _leaks(request, response)):
                wrong.append(f"{listener} {row.api}: {response}")
            if user == FALLBACK and row.api == "DeleteAcls":
                node.set_acls(*OWNERS)
            if user == FALLBACK and row.api == "DeleteTopics":
                topic_id = node.ensure_topic(TOPIC)
    assert not wrong, "\n".join(wrong)


def test_the_implicit_controller_listener_of_a_single_node_refuses_outside_callers(binary: Path) -> None:
    with Node(binary, implicit=True) as node:
        (port,), newest = node.listening() - set(node.ports.values()), _versions(node.ports["users"], "admin")
        for user in (*CALLERS, "admin"):
            assert not {
                row.api for row in KAFKA if row.api not in BEFORE_LOGIN
                and _call(port, user, row.api, newest[schemas()[row.api].key], **_fields(row, b"")) is not None
            }, user
            assert not any(_acts_as_node(port, user)), user
