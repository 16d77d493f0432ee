"""The protection of a console without logins: origins, host names and the loopback rule."""

import socket
from pathlib import Path

import pytest

from features.console.messages import search
from harness import http
from harness.clients.web_console import Site
from harness.ottla import Start
from harness.ports import free_block
from harness.process import spawned
from harness.waiting import until


def _create_topic(site: Site) -> int:
    return site.post("topics/+new", name="t", partitions=1).status


def test_other_websites_cannot_use_a_console_on_localhost(start_cluster: Start) -> None:
    # As behind a container's port mapping, the node cannot reach its own advertised address.
    settings = {"advertised.listeners": "PLAINTEXT://broker.invalid:1", "ottla.console.allowed.hosts": "*.proxy.test"}
    settings["ottla.console.anonymous.full.access"] = "true"
    site = Site(start_cluster(settings, brokers=1).nodes[1].http)
    assert _create_topic(site) == 200
    del site.session.headers["Sec-Fetch-Site"]
    cases = [
        ({"Origin": site.url.rstrip("/")}, 303),
        ({"Origin": "http://my_proxy", "X-Forwarded-Host": "my_proxy"}, 303),
        *(({"Host": host}, 303) for host in ("my_proxy:80", "LOCALHOST", "[::1]:80", "broker.invalid")),
        *(({"Sec-Fetch-Site": relation}, 403) for relation in ("cross-site", "same-site")),
        *(({"Origin": origin}, 403) for origin in ("null", "http://127.0.0.1:1", "http://other.invalid")),
        ({"Host": "localhost.other.invalid", "Origin": "http://localhost.other.invalid"}, 421),
    ]
    for headers, status in cases:
        response = site.session.post(
            f"{site.url}topics/t/produce", {"value": status}, headers=headers, allow_redirects=False
        )
        assert response.status_code == status, headers
        assert "default-src 'none'; script-src 'self';" in response.headers["Content-Security-Policy"]
    assert set(search(site, "t")) == {"303"}
    names = ("other.invalid", "broker-1:8080", "ottla.shop.svc.cluster.local", "a.proxy.test")
    for path in ("topics", "metrics", "metrics/cluster"):
        statuses = [site.session.get(site.url + path, headers={"Host": name}).status_code for name in names]
        assert statuses == [421, 200, 200, 200], path


def test_the_users_of_a_proxy_on_the_same_host_are_not_local(start_cluster: Start) -> None:
    address = start_cluster(brokers=1).nodes[1].http
    site = Site(address)
    assert _create_topic(site) == 200
    cases = [
        *(({"Host": host}, 303) for host in ("LOCALHOST", "kafka.localhost:80", "127.0.0.1:1", "[::1]:80")),
        ({"Origin": "http://localhost:8080"}, 303),
        *(({"Host": host}, 403) for host in ("my_proxy", "192.0.2.1:80", "kafka.internal")),
        ({"Origin": "https://kafka.example.com"}, 403),
        ({"X-Forwarded-For": "192.0.2.1"}, 403),
        ({"X-Forwarded-Host": "my_proxy"}, 403),
        ({"X-Forwarded-Proto": "https"}, 403),
    ]
    for headers, status in cases:
        response = site.session.post(
            f"{site.url}topics/t/produce", {"value": status}, headers=headers, allow_redirects=False
        )
        assert response.status_code == status, headers
    assert set(search(site, "t")) == {"303"}
    # What nginx sends for a bare `proxy_pass`.
    for path, status in (("topics", b"200"), ("topics/t/messages", b"403")):
        with socket.create_connection(address, timeout=30) as connection, connection.makefile("rb") as reply:
            connection.sendall(f"GET /{path} HTTP/1.0\r\nHost: {address[0]}:{address[1]}\r\n\r\n".encode())
            assert reply.readline().split()[1] == status, path


@pytest.mark.full
@pytest.mark.isolated("net")
@pytest.mark.parametrize("opt_in", [False, True])
def test_a_console_without_logins_on_a_public_address_must_be_enabled_explicitly(
    binary: Path, workspace: Path, opt_in: bool
) -> None:
    port, config = free_block(2), workspace / "server.properties"
    config.write_text(f"""
        http.listener=0.0.0.0:{port}
        listeners=PLAINTEXT://127.0.0.1:{port + 1}
        log.dirs={workspace / "data"}
        {"ottla.console.anonymous.full.access=true" * opt_in}
    """)
    with spawned([binary, "server", "--config", config], workspace / "log"):
        until("the node is ready", 30, lambda: http.is_ready(("127.0.0.1", port)))
        site = Site(("127.0.0.1", port))
        assert site.get("topics").status == 200
        statuses = [_create_topic(site), site.post("topics/t/produce", value="x").status]
        statuses += [site.get(f"topics/t/{page}").status for page in ("messages", "download", "value", "resend")]
        assert set(statuses) == {200 if opt_in else 403}, statuses


@pytest.mark.full
def test_a_node_without_a_console_explains_that_it_has_none(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1, controllers=1, only={1: {"ottla.console.enable": "false"}})
    for node in cluster.nodes.values():
        until(f"node {node.id} ready", 30, lambda node=node: http.is_ready(node.http))
        assert ("a broker's HTTP port" if node.is_controller else "not found") in Site(node.http).get().text
