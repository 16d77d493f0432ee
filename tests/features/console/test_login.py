"""Logins, sessions, and the ACLs and quotas of console users, on three nodes with SASL_SSL."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from requests.adapters import HTTPAdapter

from features.console import proxy
from features.console.messages import search
from harness.cli import Cli
from harness.clients.browser import Browser
from harness.clients.web_console import Site
from harness.credentials import Credentials, plain_users, settings
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.waiting import until

pytestmark = pytest.mark.full
_HTTP_LOGIN = plain_users("WEB", "alice") | {
    "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL,WEB:SASL_PLAINTEXT",
    "ottla.http.security.listener.name": "WEB",
}


@dataclass
class Secured:
    """A cluster whose topic `orders` has one partition on each broker."""

    cluster: OttlaProcesses
    credentials: Credentials
    admin: Cli

    def user(self, name: str, operations: str) -> Site:
        """Creates a SCRAM user with permissions on `orders`, and logs in through the form."""
        password = self.admin.run(f"user set {name}").out.strip()
        self.admin.run(f"acl add {name} {operations} --topic orders")
        site = Site(self.cluster.nodes[1].http)
        assert site.get("topics").submit("Log in", user=name, password=password).url.endswith("/topics")
        return site


@pytest.fixture(scope="module")
def secured(
    request: pytest.FixtureRequest, binary: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Secured]:
    credentials = Credentials(binary, tmp_path_factory.mktemp("console")).generate()
    cluster = OttlaProcesses(binary, extra=settings(credentials, mechanism="PLAIN") | _HTTP_LOGIN)
    with running(cluster, request.session):
        admin = cluster.cli.with_config(credentials.admin)
        admin.run("topic create orders -p 3")
        for partition in range(3):
            admin.run(f"produce orders --partition {partition}", stdin=f"confidential-{partition}\n")
        yield Secured(cluster, credentials, admin)


def test_every_page_needs_a_login(secured: Secured) -> None:
    site = Site(secured.cluster.nodes[1].http)
    for path in ("", "topics", "security", "topics/orders/messages", "topics/orders/download", "unknown", "login/x"):
        assert site.get(path).status == site.post(path).status == 401, path
    wrong, unknown = (site.post("login", user=user, password="a-guess") for user in ("alice", "nobody"))
    assert (wrong.status, wrong.text) == (401, unknown.text) and not site.session.cookies
    assert re.search("login failed.*nobody", secured.cluster.logs()) and "a-guess" not in secured.cluster.logs()


@pytest.mark.parametrize("target", ["//other.invalid/", "https://other.invalid/", "a\r\nb"])
def test_a_login_sets_a_private_cookie_and_never_redirects_to_another_site(secured: Secured, target: str) -> None:
    site, form = Site(secured.cluster.nodes[1].http), dict(user="alice", password="alice-secret", next=target)
    response = site.session.post(f"{site.url}login", form, headers={"Origin": "https://proxy"}, allow_redirects=False)
    assert response.headers["Location"].startswith("./")
    assert response.headers["Set-Cookie"].split("; ")[1:] == ["HttpOnly", "SameSite=Lax", "Secure"]
    assert site.session.post(f"{site.url}login", form, headers={"Sec-Fetch-Site": "cross-site"}).status_code == 403


@pytest.mark.parametrize("end", ["logout", "set", "delete"])
def test_a_console_session_ends_on_logout_or_when_its_password_changes(secured: Secured, end: str) -> None:
    site = secured.user(end, "read")
    cookies = site.session.cookies.copy()
    if end == "logout":
        site.get("topics").submit("Log out")
    else:
        secured.admin.run(f"user {end} {end}")
    assert site.session.get(f"{site.url}topics", cookies=cookies).status_code == 401


def test_a_resend_needs_the_permissions_of_a_replay(secured: Secured) -> None:
    site = secured.user("resender", "read,write")
    path = "topics/orders/resend?q=no+record+has+this"
    confirmation = dict(cursor="0:0-1", destination="orders", confirmed="true")
    assert site.get(path).status == 403
    secured.admin.run("acl add resender read --group ottla- --prefixed")
    assert site.get(path).status == 200 and site.post(path, **confirmation).status == 403
    secured.admin.run("acl add resender write --transactional-id ottla- --prefixed")
    assert site.post(path, **confirmation).status == 200


def test_acls_apply_to_console_users_and_their_changes_are_audited(secured: Secured) -> None:
    reader, writer = secured.user("reader", "read"), secured.user("writer", "write")
    assert len(search(reader, "orders", q="confidential")) == 3
    for page in ("messages", "download", "value", "produce", "resend"):
        assert writer.get(f"topics/orders/{page}", cursor="0:0-1").status == 403, page
    assert reader.get("topics/missing/messages").status == 403
    assert reader.post("topics/orders/produce", value="x").status == 403
    assert reader.post("topics/orders/resend", cursor="0:0-1", destination="orders", confirmed="true").status == 403

    assert "stored at offset" in writer.post("topics/orders/produce", value="private-value").text
    assert search(reader, "orders", q="private") == ["private-value"]
    assert re.search('console write.*"User:writer".*orders.*"OK"', secured.cluster.logs())
    assert "private-value" not in secured.cluster.logs()


def test_all_brokers_see_the_ip_address_of_the_console_user(secured: Secured) -> None:
    site = secured.user("remote", "read --host 127.0.0.9")
    assert site.get("topics/orders/messages").status == 403
    adapter = HTTPAdapter()
    adapter.init_poolmanager(1, 1, source_address=("127.0.0.9", 0))
    site.session.mount("http://", adapter)
    assert len(search(site, "orders", q="confidential")) == 3


def test_connections_survive_a_certificate_rotation(secured: Secured) -> None:
    address = secured.cluster.bootstrap.split(",")[1]
    before = secured.credentials.served_certificate(address)
    secured.credentials.generate()
    until("a new certificate", 30, lambda: secured.credentials.served_certificate(address) != before, poll_s=0.3)
    assert len(search(secured.user("later", "read"), "orders", q="confidential")) == 3


def test_one_user_cannot_occupy_all_concurrent_downloads(secured: Secured) -> None:
    secured.admin.run("topic create large -p 1")
    secured.admin.run("produce large", stdin=f"{'x' * 99_999}\n" * 200)
    greedy, modest = secured.user("greedy", "read"), secured.user("modest", "read")
    secured.admin.run("acl add greedy read --topic large")
    with ExitStack() as stack:
        url = f"{greedy.url}topics/large/download?order=oldest"
        unread = [stack.enter_context(greedy.session.get(url, stream=True)) for _ in range(4)]
        assert [response.status_code for response in unread] == [200, 200, 200, 503]
        assert modest.session.get(f"{modest.url}topics/orders/download").status_code == 200


def test_a_throttled_search_can_be_stopped_and_resumed(secured: Secured, browser: Browser) -> None:
    secured.admin.run("topic create slow -p 1")
    secured.admin.run("produce slow", stdin="needle\n" + f"{'x' * 9999}\n" * 2000)
    secured.admin.run("acl add alice read --topic slow")
    secured.admin.run("quota set --user alice consumer_byte_rate=700000")
    browser.open(f"{Site(secured.cluster.nodes[1].http).url}topics/slow/messages?q=needle")
    browser.fill(user="alice", password="alice-secret")
    browser.click("Log in")
    browser.click("Stop")
    browser.wait_text("No matches so far")
    assert 0 < browser.find("progress").get_property("position") < 1
    secured.admin.run("quota set --user alice consumer_byte_rate=1000000000")
    browser.click("Continue")
    browser.wait_text("Read 2,001 of 2,001 offsets")
    assert len(browser.all(".record")) == 1


def test_the_console_works_under_a_path_prefix(secured: Secured, browser: Browser) -> None:
    """provectus/kafka-ui#1768 and tchiotludo/akhq#44 break behind such a proxy."""
    secured.admin.run("acl add alice read,write --topic orders")
    with proxy.prefixed(secured.cluster.nodes[1].http) as url:
        browser.open(f"{url}topics/orders/produce")
        browser.fill(user="alice", password="alice-secret")
        browser.click("Log in")
        browser.fill(value="through\na proxy", headers="trace=1")
        browser.click("Produce")
        browser.wait_text("text, 15 B")
        assert [cookie["path"] for cookie in browser.driver.get_cookies()] == [proxy.PREFIX]
        browser.click("Log out")
        browser.wait_text("Use your Kafka credentials")


def test_a_secured_node_without_http_logins_serves_no_page(
    secured: Secured, start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster(settings(secured.credentials) | {"ottla.console.anonymous.full.access": "true"}, brokers=1)
    page = Site(cluster.nodes[1].http).get("topics")
    assert page.status == 403 and "ottla.http.security.listener.name" in page.text
