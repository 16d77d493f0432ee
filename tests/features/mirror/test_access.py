"""Which ACLs a mirror copies and enforces, and which of the broker's files a mirror's config may name."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from features.mirror.rig import SETTINGS_LIMIT_S, Start
from harness.authorized import AuthorizedNode
from harness.bucket.mirror import Mirror
from harness.bucket.topic import Topic
from harness.cli import Cli
from harness.plugins.failures import running
from harness.waiting import until

pytestmark = pytest.mark.full

_OPEN = {"allow.everyone.if.no.acl.found": "true"}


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


def refusal(source: AuthorizedNode, here: Cli, login: Cli | None = None) -> str:
    """Returns the error of a `mirror create` that must fail, and that must name the option that accepts the risk."""
    address = f"--source {source.bootstrap} --source-config {(login or source.admin_cli()).config}"
    error = here.run(f"mirror create refused {address} --topics orders", code=1).err
    assert "--skip-access" in error and here.json("mirror status") == []
    return error


def test_a_cluster_without_an_authorizer_refuses_a_protected_source_unless_that_is_accepted(
    source: AuthorizedNode, start: Start, binary: Path
) -> None:
    here, login = start(brokers=1), f"--source-config {source.admin_cli().config}"
    # Without any ACL, only super users may read the source.
    assert "no authorizer" in refusal(source, here.cli)
    assert "the source enforces ACLs" in Cli(binary).run(f"mirror check --source {source.bootstrap} {login}").out
    source.admin_cli().run("acl add bob read,describe-configs --topic * --group *")
    assert "cannot list the ACLs" in refusal(source, here.cli, source.admin_cli().login("bob"))

    mirror = Mirror(source.bootstrap, here, options=f"{login} --skip-access").wait()
    assert "no authorizer" in mirror.run("alter", "--all-access", code=1)
    mirror.promote()


def test_a_cluster_that_allows_everyone_refuses_a_source_that_is_stricter(
    request: pytest.FixtureRequest, binary: Path, source: AuthorizedNode
) -> None:
    with (
        running(AuthorizedNode("processes", binary, _OPEN), request.session) as here,
        running(AuthorizedNode("processes", binary, _OPEN), request.session) as open_source,
    ):
        assert "allow.everyone.if.no.acl.found=false" in refusal(source, here.admin_cli())
        open_source.admin_cli().run("topic create orders")
        open_source.admin_cli().run("acl add bob read --topic orders --group billing")
        assert "--all-access" in refusal(open_source, here.admin_cli())
        mirror(open_source, here, "orders", "--all-access")
        wait_for_acls(here, "bob", 2)


def test_a_source_that_is_secured_later_is_a_problem_until_that_is_accepted(start: Start) -> None:
    source, here = start(brokers=1), start(brokers=1)
    mirror = Mirror(source, here, topic := Topic(source)).wait()
    authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    source.cluster.restart_with(1, {"authorizer.class.name": authorizer, "super.users": "User:ANONYMOUS"})
    mirror.reports("problems", "no authorizer", SETTINGS_LIMIT_S)
    assert "no authorizer" in here.cli.run("cluster health", code=1).all
    keys = topic.fill(10)
    until("the records", 60, lambda: topic.at(here).keys() == keys)
    mirror.run("alter", f"--source {source.bootstrap},{source.bootstrap}")
    mirror.run("promote", "--no-wait")
    mirror.reports("waiting_for", "the problems to be solved")
    mirror.run("alter", "--skip-access")
    mirror.reports("state", "promoted")


def test_a_mirror_that_starts_to_skip_access_keeps_the_acls_that_it_has_copied(
    source: AuthorizedNode, here: AuthorizedNode
) -> None:
    source.admin_cli().run("acl add bob read --topic orders")
    mirror(source, here, "orders")
    here.admin_cli().run("mirror alter orders --skip-access")
    until("the notice", 60, lambda: "do not follow" in here.admin_cli().attempt("mirror status orders").out)
    assert here.count_acls(PrincipalFilter="User:bob") == 1


def test_allow_everyone_if_no_acl_found_does_not_allow_undeleting_a_mirrors_topic(
    request: pytest.FixtureRequest, binary: Path, source: AuthorizedNode
) -> None:
    source.admin_cli().run("produce orders", stdin="private")
    with running(AuthorizedNode("processes", binary, _OPEN), request.session) as here:
        mirror(source, here, "orders", "--skip-access")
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
