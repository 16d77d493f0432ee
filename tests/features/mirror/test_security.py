"""A source with SASL and an authorizer: its ACLs, quotas and users, the mirror's password, and blocked writers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from features.mirror.rig import KAFKA, OTTLA, SETTINGS_LIMIT_S
from harness import requests
from harness.authorized import AuthorizedNode
from harness.bucket.mirror import Mirror
from harness.bucket.rig import Site, until
from harness.bucket.topic import Topic
from harness.cli import Cli
from harness.codec import errors
from harness.plugins.failures import running
from harness.protocol.partition import GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.security import jaas

pytestmark = [pytest.mark.full, pytest.mark.kafka_home]

_SCRAM, _SECRET = "SCRAM-SHA-256", "-s3cret"
_DENIED, _CLUSTER_DENIED = ({requests.DENIED[it]} for it in (requests.Kind.TOPIC, requests.Kind.CLUSTER))


class _Secured(AuthorizedNode):
    """Users log in at `users`, also with SCRAM. Anonymous clients, at `bootstrap`, are super users."""

    def __init__(self, kind: str, binary: Path, is_open: bool = False) -> None:
        super().__init__(kind, binary, {
            "listener.name.users.sasl.enabled.mechanisms": f"PLAIN,{_SCRAM}",
            f"listener.name.users.{_SCRAM.lower()}.sasl.jaas.config": jaas(_SCRAM),
            "super.users": "User:admin;User:ANONYMOUS", "allow.everyone.if.no.acl.found": str(is_open).lower(),
        })
        self.users = self.bootstrap
        self.bootstrap, self.controller = (f"127.0.0.1:{self._port + it}" for it in (1, 2))

    def login(self, user: str, password: str = "") -> Path:
        """Returns a client properties file. At the controller listener, its user is `admin`."""
        path = self.directory / f"{user}{len(password)}.properties"
        path.write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism={_SCRAM}\ncontroller.sasl.mechanism=PLAIN\n"
            f"sasl.jaas.config={jaas(_SCRAM, username=user, password=password or user + _SECRET)}\n"
            f"controller.sasl.jaas.config={jaas('PLAIN', username='admin', password='admin-secret')}\n"
        )
        return path


@pytest.fixture(scope="module")
def shared_cluster(request: pytest.FixtureRequest, binary: Path) -> Iterator[_Secured]:
    with running(_Secured(KAFKA, binary), request.session) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def source(shared_cluster: _Secured) -> Site:
    """Kafka, where `mirror` may do what a mirror needs, and `viewer` may not read."""
    site = Site(shared_cluster)
    for user in ("mirror", "viewer"):
        site.cli.run(f"user set {user} --password-stdin", stdin=user + _SECRET)
        site.cli.run(f"acl add {user} describe,describe-configs --topic * --group * --cluster")
    for line in (
        "acl add mirror read --topic *", "acl add alice write --topic *",
        "quota set --user viewer consumer_byte_rate=5000000",
    ):
        site.cli.run(line)
    until("the last change", lambda: site.cli.json("quota list"))
    return site


@pytest.fixture
def here(request: pytest.FixtureRequest, binary: Path) -> Iterator[Site]:
    with running(_Secured(OTTLA, binary), request.session) as cluster:
        yield Site(cluster)


def test_a_mirror_copies_acls_quotas_and_users_and_reveals_no_password(source: Site, here: Site, binary: Path) -> None:
    topic, theirs = Topic(source), source.cluster
    topic.fill(10)
    selection, config = f"--source {theirs.users} --topics {topic.topic}", f"--source-config {theirs.login('mirror')}"
    shown = ""
    for login, error in (
        (theirs.login("viewer"), "authoriz"), (theirs.login("mirror", f"wrong{_SECRET}"), "authenticat")
    ):
        for line in (f"create refused -b {here.bootstrap}", "check"):
            done = Cli(binary).attempt(f"mirror {line} {selection} --source-config {login}")
            assert done.code == 1 and error in done.all.lower(), done
            shown += done.all
    controllers = f"{config} --all-access --source-controllers {theirs.controller}"
    report = Cli(binary).attempt(f"mirror check {selection} {controllers} -o json").json
    assert [report[it] for it in ("acls", "quotas", "users", "problems")] == [theirs.count_acls(), 1, 2, []]

    mirror = Mirror(theirs.users, here, topic, options=config)
    mirror.check(topic)
    mirror.reports("notices", "the SCRAM user viewer is missing here", SETTINGS_LIMIT_S)
    mirror.run("alter", controllers)
    mirror.promote()
    for line in ("acl list", "quota list", "user list"):
        assert here.cli.json(line) == source.cli.json(line)
    done = Cli(binary).attempt(f"topic list -b {here.cluster.users} --command-config {theirs.login('viewer')}")
    assert topic.topic in done.out, done
    shown += mirror.run("status") + str(mirror.status()) + here.cluster.logs()
    assert _SECRET not in shown and "admin-secret" not in shown


def test_the_acl_that_stops_the_writers_of_the_source_is_not_copied(source: Site, here: Site) -> None:
    topic, theirs, producer = Topic(source), source.cluster, Producer(source, V2).start()
    acls = theirs.count_acls()

    def write(site: Site) -> set[int]:
        return errors(site.cluster.connect("alice").call("Produce", 7, **requests.produce(topic.topic)))

    producer.send(topic, "open")
    mirror = Mirror(theirs.users, here, topic, options=f"--all-access --source-config {theirs.login('mirror')}").wait()
    mirror.run("promote", "--no-wait --yes")
    mirror.reports("waiting_for", "an open transaction")
    mirror.run("resume")
    producer.commit()
    source.cli.run(f"acl add * write --deny --topic {topic.topic}")
    until("the block", lambda: write(source) == _DENIED)
    mirror.promote()
    assert topic.at(here).read() == topic.read()
    assert (write(source), write(here), here.cluster.count_acls()) == (_DENIED, set(), acls)


def test_an_unprivileged_user_can_neither_create_nor_disturb_a_mirror(
    request: pytest.FixtureRequest, binary: Path, source: Site
) -> None:
    GroupOffset(topic := Topic(source)).commit(0)
    with running(_Secured(OTTLA, binary, is_open=True), request.session) as cluster:
        here, alice = Site(cluster), cluster.connect("alice")
        assert errors(alice.call("AlterMirror", 0, Name="own", Action="create")) == _CLUSTER_DENIED
        mirror = Mirror(source, here, topic, options="--skip-access").wait()
        assert cluster.count_acls() == 0
        deleted = alice.call("DeleteTopics", 5, TopicNames=[topic.topic], TimeoutMs=20_000)
        assert errors(deleted) == _CLUSTER_DENIED
        here.cli.run("acl add bob describe --topic __consumer_offsets")
        wanted = requests.metadata(f"__mirror.{mirror.name}.consumer_offsets")
        assert errors(alice.call("Metadata", 12, **wanted)) == _DENIED
        assert cluster.connect("bob").call("Metadata", 12, **wanted)["Topics"][0]["IsInternal"]
