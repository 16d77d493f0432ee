"""A node does not stop enforcing ACLs because a line of its configuration is gone (guarantee `access-control`)."""

from pathlib import Path

from harness import http
from harness.cli import Cli
from harness.credentials import Credentials, settings
from harness.ottla import OttlaProcesses, Start

_CLASS = "authorizer.class.name"
_SECURED = {_CLASS: "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:ANONYMOUS"}
_OPEN = {_CLASS: "", "super.users": ""}
_MIXED = "no ACL is enforced on broker 3"


def _assert_refused(cluster: OttlaProcesses, node: int, reason: str) -> None:
    process, log = cluster.start_with_changes(node, _OPEN)
    try:
        assert process.wait(30) == 3
    finally:
        process.signal(9)
    assert reason in log.read_text() and "ottla.authorizer.optional" in log.read_text()


def test_a_broker_gives_up_its_authorizer_only_if_it_is_told_to(start_cluster: Start) -> None:
    cluster = start_cluster(_SECURED)
    check = ("server --check --config", cluster.config_path(3), *(f"--override={key}=" for key in _OPEN))
    assert "it has run with an authorizer" in Cli(cluster.binary).run(*check, code=3).err
    cluster.stop(3)
    _assert_refused(cluster, 3, "it has run with an authorizer")

    cluster.reconfigure(3, _OPEN | {"ottla.authorizer.optional": "true"})
    cluster.restart(3)
    assert _MIXED in cluster.cli.run("cluster health", code=1).all
    assert http.metric(cluster.nodes[1].http, "ottla_cluster_brokers_without_authorizer") == 1
    # The cluster is now like one that is being secured, whose last open broker may restart.
    cluster.restart_with(3, {"ottla.authorizer.optional": "false"})
    cluster.restart_with(3, _SECURED)
    cluster.cli.run("cluster health --wait 1m")

    cluster.define_broker(4, {})
    for _ in range(2):
        _assert_refused(cluster, 4, "the cluster's brokers have an authorizer")


def test_a_dedicated_controller_does_not_start_open_because_its_security_settings_are_gone(
    start_cluster: Start, binary: Path, workspace: Path
) -> None:
    secured = settings(Credentials(binary, workspace).generate(), "SASL_PLAINTEXT") | {_CLASS: _SECURED[_CLASS]}
    cluster = start_cluster(secured, brokers=1, controllers=1)
    cluster.stop(101)
    file = cluster.config_path(101)
    security = ("listener.", "sasl.", "ssl.", "inter.", "authorizer.", "super.")
    lines = file.read_text().splitlines(keepends=True)
    stripped = workspace / "stripped.properties"
    stripped.write_text("".join(line for line in lines if not line.startswith(security)))
    cli = Cli(binary, limit_s=20)
    optional = "--override=ottla.authorizer.optional=true"
    for command in ("server --config", "server --check --config"):
        assert "brokers have an authorizer" in cli.run(command, stripped, code=2).err
        assert "would need no login" in cli.run(command, stripped, optional, code=2).err
    named = "--override=listener.security.protocol.map=CONTROLLER:PLAINTEXT"
    cli.run("server --check --config", stripped, optional, named)
    cluster.restart(101)
