"""The registry of a cluster with TLS, SCRAM and ACLs."""

import base64
from collections.abc import Callable
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient

from harness import http
from harness.clients.rest import Rest, avro, record
from harness.credentials import Credentials
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY


@pytest.mark.full
def test_subjects_follow_the_acls_of_their_topics(
    start_cluster: Callable[..., OttlaProcesses], binary: Path, workspace: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    credentials = Credentials(binary, workspace).generate()
    monkeypatch.setattr(http, "TLS", credentials.context())
    cluster = start_cluster(REGISTRY | credentials.server())
    cli = cluster.cli.with_config(credentials.admin)

    def login(node: int, user: str) -> Rest:
        header = {"Authorization": f"Basic {base64.b64encode(user.encode()).decode()}"}
        return Rest(cluster.nodes[node].registry, header, http.TLS)

    user = f"bob:{cli.run('user set bob').out.strip()}"
    admin, bob = login(1, f"admin:{credentials.librdkafka()['sasl.password']}"), login(2, user)
    assert Rest(bob.address, tls=http.TLS).error("GET /subjects") == login(3, "bob:wrong").error("GET /") == 401
    secret, number = admin.register("secret-value", record("Secret")), admin.register("orders-value", avro("int"))
    requests = [
        ("read", "GET /subjects/orders-value/versions", None),
        ("write", "POST /subjects/orders-key/versions", avro("int")),
        ("delete", "DELETE /subjects/orders-key", None),
        ("alter-configs", "PUT /config/orders-key", {"alias": "orders-value"}),
    ]
    for operation, request, body in requests:
        assert bob.error(request, body) == 40301
        cli.run(f"acl add bob {operation} --topic orders")
        assert bob.error(request, body) is None
    assert bob.error("PUT /config/orders-key", {"alias": "secret-value"}) == 40301
    admin("PUT /config/orders-key", {"alias": "secret-value"})
    assert bob("GET /subjects") == [found["subject"] for found in bob("GET /schemas")] == ["orders-value"]
    for path in ("", "/schema", "/subjects", "?subject=secret-value", "?subject=orders-value"):
        assert bob.error(f"GET /schemas/ids/{secret}{path}") == 40403
    reference = record(s="Secret") | {"references": [{"name": "Secret", "subject": "secret-value", "version": 1}]}
    for request, body in {
        "GET /subjects/orders-key/versions/1": None, "POST /subjects/orders/versions": reference,
        "PUT /config": {}, "PUT /mode/orders": {"mode": "IMPORT"},
    }.items():
        assert bob.error(request, body) == 40301, request
    config = {"url": f"https://{cluster.nodes[3].registry}", "ssl.ca.location": str(credentials.ca)}
    assert SchemaRegistryClient(config | {"basic.auth.user.info": user}).get_schema(number).schema_str == '"int"'
    assert "DELETE /subjects/orders-key" in cluster.log(2)
    bob(f"DELETE /subjects{'/' * 2000}orders-value")
    assert "DELETE /subjects/orders-value" in cluster.log(2)
    path = f"GET /schemas/ids/{admin.register('orders', reference)}"
    assert (bob.error(path), bob.error(f"{path}?format=resolved")) == (None, 40301)
    assert admin.error(f"{path}?format=resolved") is None
    admin("PUT /config/old", {"alias": "orders"})
    admin("DELETE /subjects/old")
    assert "DELETE /subjects/old, an alias of orders" in cluster.log(1)
