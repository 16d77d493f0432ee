"""Which ACLs a mirror may copy from its source, and which of the broker's files a mirror's config may name."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.authorized import AuthorizedNode
from harness.plugins.failures import running
from harness.waiting import until

pytestmark = pytest.mark.full


@pytest.fixture
def source(request: pytest.FixtureRequest, binary: Path) -> Iterator[AuthorizedNode]:
    with running(AuthorizedNode("processes", binary), request.session) as node:
        node.admin_cli().run("topic create orders stock")
        yield node


@pytest.fixture
def here(request: pytest.FixtureRequest, binary: Path, tmp_path: Path) -> Iterator[AuthorizedNode]:
    bucket = {"ottla.remote.storage.url": f"file://{tmp_path}/bucket", "ottla.backup.interval.ms": "500"}
    with running(AuthorizedNode("processes", binary, bucket), request.session) as node:
        yield node


def mirror(source: AuthorizedNode, here: AuthorizedNode, topic: str, options: str = "") -> None:
    address = f"--source {source.bootstrap} --source-config {source.admin_cli().config}"
    here.admin_cli().run(f"mirror create {topic} {address} --topics {topic} {options}")
    here.admin_cli().run(f"mirror status {topic} --wait 60s")


def wait_for_acls(node: AuthorizedNode, user: str, count: int) -> None:
    until(f"{count} ACLs of {user}", 60, lambda: node.count_acls(PrincipalFilter=f"User:{user}") == count, poll_s=0.2)


def test_a_mirror_copies_acls_of_other_resources_than_its_topics_only_with_all_access(
    source: AuthorizedNode, here: AuthorizedNode
) -> None:
    source.admin_cli().run("acl add bob all --topic * --topic payroll --group * --cluster")
    source.admin_cli().run("config set group/workers errors.deadletterqueue.topic.name=dlq.bob")
    mirror(source, here, "orders")
    wait_for_acls(here, "bob", 1)
    assert "dlq.bob" not in here.log(1)
    assert here.log(1).index("ACL added") < here.log(1).index("topic orders is copied")
    assert here.count_acls(ResourceNameFilter="orders") == 1
    here.admin_cli().run("mirror alter orders --all-access")
    wait_for_acls(here, "bob", 4)

    def audited() -> list[str]:
        return [line for line in here.log(1).splitlines() if 'cause="mirror orders"' in line and "User:bob" in line]

    until("five ACLs added and one removed", 10, lambda: len(audited()) == 6)
    assert f"alter mirror orders: {source.bootstrap}" in here.log(1) and "admin-secret" not in here.log(1)


@pytest.mark.parametrize("options", ["", "--all-access"])
def test_a_mirror_does_not_restore_a_deleted_acl(source: AuthorizedNode, here: AuthorizedNode, options: str) -> None:
    source.admin_cli().run("acl add bob read,write --topic orders")
    here.admin_cli().run("acl add bob write --topic orders")
    mirror(source, here, "orders", options)
    mirror(source, here, "stock", "--all-access")
    wait_for_acls(here, "bob", 2)
    here.admin_cli().run("acl delete bob read,write --topic orders")
    source.admin_cli().run("acl add alice read --topic orders --topic stock")
    wait_for_acls(here, "alice", 2)
    here.admin_cli().run("mirror delete orders --yes")
    source.admin_cli().run("acl add allow read --topic stock")
    wait_for_acls(here, "allow", 1)
    assert [here.count_acls(PrincipalFilter=f"User:{user}") for user in ("bob", "alice")] == [0, 2]


def test_allow_everyone_if_no_acl_found_does_not_allow_undeleting_a_mirrors_topic(
    request: pytest.FixtureRequest, binary: Path, source: AuthorizedNode
) -> None:
    source.admin_cli().run("produce orders", stdin="private")
    fallback = {"allow.everyone.if.no.acl.found": "true"}
    with running(AuthorizedNode("processes", binary, fallback), request.session) as here:
        mirror(source, here, "orders")
        here.admin_cli().run("mirror delete orders --yes")
        assert "AUTHORIZATION_FAILED" in here.admin_cli().login("no_acl").attempt("topic undelete orders").err
        here.admin_cli().run("topic undelete orders")


def test_a_mirror_config_cannot_name_the_brokers_files_and_backups_are_not_world_readable(
    here: AuthorizedNode, tmp_path: Path
) -> None:
    for key in ("java.security.auth.login.config", "ssl.keystore.location", "sasl.oauthbearer.token.endpoint.url"):
        request = dict(Name="m", Action="create", Source=["127.0.0.1:1"], Properties=[dict(Name=key, Value="/none")])
        assert "ottla.request.allowed." in here.admin.call("AlterMirror", 0, **request)["ErrorMessage"]
    points = tmp_path / "bucket/points"
    until("a restore point", 60, lambda: list(points.glob("*")))
    assert points.stat().st_mode & 0o007 == 0
