"""What the API server and the chart accept and refuse. No controller runs, so there are no pods or hooks."""

import json
import re
import secrets
import shutil
import tomllib
from collections.abc import Iterator
from typing import Any

import pytest

from features.kubernetes.control_plane import CHART, ZONE, ControlPlane, Release
from harness.local import run_directory
from harness.waiting import until

pytestmark = pytest.mark.full

_SECURED = {"tls": {"secret": "tls"}, "sasl": {"secret": "admin", "nodeSubject": "CN=node"}}


@pytest.fixture(scope="module")
def plane() -> Iterator[ControlPlane]:
    plane = ControlPlane(run_directory("kubernetes"))
    try:
        plane.start()
        yield plane
    finally:
        plane.close()
    shutil.rmtree(plane.directory)


@pytest.fixture
def release(plane: ControlPlane) -> Release:
    return Release(plane, f"test-{secrets.token_hex(4)}")


def test_the_helm_chart_has_the_version_of_the_binary(release: Release) -> None:
    version = tomllib.loads((CHART.parents[1] / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert re.findall(r"(?m)^(?:version|appVersion): (.*)", (CHART / "Chart.yaml").read_text()) == [version] * 2
    release.run("helm", "lint", "--strict", CHART, "--set=image.repository=ottla")


@pytest.mark.parametrize("values", ["--set=image.tag=20260101", "--set-json=image.tag=20260101"])
def test_an_image_tag_may_be_a_number(release: Release, values: str) -> None:
    assert '"ottla:20260101"' in release.run("helm", "template", CHART, "--set=image.repository=ottla", values)


def test_every_helm_value_renders_objects_that_the_kubernetes_api_server_accepts(release: Release) -> None:
    output = release.apply(
        **_SECURED, replicas=6, controllers=5, zones={"label": ZONE}, schemaRegistry={"enabled": True},
        image={"repository": "ottla", "tag": "1", "pullSecrets": ["pull"]}, storage={"className": "fast"},
        external={"type": "LoadBalancer", "host": "k{id}.example.com", "annotations": {"name": "k{id}"},
                  "sourceRanges": ["192.0.2.0/24"]},
        config={"log.retention.bytes": 10**12, "delete.topic.enable": False, "connections.max.reauth.ms": 0,
                "ottla.shutdown.timeout.ms": 2_000_000, "ssl.principal.mapping.rules": "RULE:^(.*)$/$1/"},
        env=[{"name": "OTTLA_LOG", "value": "warn"}], nodeSelector={"pool": "kafka"}, priorityClassName="high",
        tolerations=[{"operator": "Exists"}], podLabels={"team": "a"}, podAnnotations={"scrape": "true"},
    )
    assert "warning" not in output.lower(), output
    pod = release.stateful_set()["spec"]["template"]["spec"]
    env = {variable["name"]: variable.get("value") for variable in pod["containers"][0]["env"]}
    assert env.items() >= {
        "KAFKA_LOG_RETENTION_BYTES": "1000000000000", "KAFKA_DELETE_TOPIC_ENABLE": "false", "OTTLA_LOG": "warn",
        "KAFKA_CONNECTIONS_MAX_REAUTH_MS": "0", "KAFKA_SSL_PRINCIPAL_MAPPING_RULES": "RULE:^(.*)$$/$$1/",
    }.items()
    assert pod["terminationGracePeriodSeconds"] == 300 + 2000 + 35
    service = release.request("GET", "services/kafka-5-external")
    assert service["metadata"]["annotations"]["name"] == "k5"
    assert service["spec"]["loadBalancerSourceRanges"] == ["192.0.2.0/24"]
    job = release.run("helm", "get", "hooks", "kafka")
    assert "warning" not in release.run("kubectl", "create", "--dry-run=server", "--filename=-", stdin=job).lower()


@pytest.mark.parametrize(("values", "refusal"), [
    ({"image": {}}, "set image.repository"),
    ({"replica": 5}, "'replica' not allowed"),
    ({"replicas": "five"}, "/replicas"),
    ({"replicas": 2}, "less than controllers"),
    ({"controllers": 2}, "/controllers"),
    ({"storage": {"size": "100"}}, "/storage/size"),
    ({"config": {"num": {"partitions": 3}}}, "/config/num"),
    ({"config": {"node.id": 1}}, "must not set node.id"),
    ({"config": {"log.dirs": "/tmp"}}, "must not set log.dirs"),
    ({"sasl": _SECURED["sasl"]}, "needs tls.secret"),
    (_SECURED | {"sasl": {"secret": "admin"}}, "sasl.nodeSubject"),
    ({"external": {"type": "NodePort"}}, "needs sasl.secret"),
    (_SECURED | {"external": {"type": "LoadBalancer", "host": "kafka.example.com"}}, "must contain {id}"),
    (_SECURED | {"external": {"type": "NodePort", "host": "$(id)"}}, "/external/host"),
    (_SECURED | {"external": {"type": "NodePort", "sourceRanges": ["192.0.2.0/24"]}}, "cannot restrict"),
], ids=lambda item: item if isinstance(item, str) else "")
def test_invalid_helm_values_are_refused_with_the_reason(
    release: Release, values: dict[str, Any], refusal: str
) -> None:
    release.apply(**values, refusal=refusal)
    assert not release.request("GET", "services")["items"]


def _open_ports(release: Release, labels: dict[str, str]) -> set[int]:
    """Returns the brokers' ports that the chart's policy opens to a pod of their namespace."""
    policy = release.request("GET", "networkpolicies/kafka-nodes", group="networking.k8s.io")["spec"]
    pod = release.stateful_set()["spec"]["template"]
    assert policy["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    assert policy["policyTypes"] == ["Ingress"]
    every = [{"port": port["containerPort"]} for port in pod["spec"]["containers"][0]["ports"]]
    return {
        port["port"] for rule in policy["ingress"] for port in rule.get("ports", every)
        if "from" not in rule
        or any(peer["podSelector"]["matchLabels"].items() <= labels.items() for peer in rule["from"])
    }


def test_only_the_releases_pods_reach_the_ports_between_nodes(release: Release) -> None:
    release.apply(networkPolicy=None)  # As after `helm upgrade --reuse-values` from a chart without the value.
    broker = release.stateful_set()["spec"]["template"]["metadata"]["labels"]
    hook = release.run("helm", "get", "hooks", "kafka")
    job = json.loads(release.run("kubectl", "create", "--dry-run=client", "--output=json", "--filename=-", stdin=hook))
    for own in (broker, job["spec"]["template"]["metadata"]["labels"]):
        assert _open_ports(release, own) >= {9091, 9093}
    for other in ({}, broker | {"app.kubernetes.io/instance": "other"}):
        assert _open_ports(release, other) == {8080, 9092}

    release.apply(
        "--no-hooks", schemaRegistry={"enabled": True}, external={"type": "NodePort", "allowAnonymous": True},
        networkPolicy={"clients": [{"podSelector": {"matchLabels": {"app": "shop"}}}]},
    )
    assert (_open_ports(release, {"app": "shop"}), _open_ports(release, {})) == ({8080, 8081, 9092, 9094}, set())
    release.apply("--no-hooks", networkPolicy={"enabled": False})
    assert not release.request("GET", "networkpolicies", group="networking.k8s.io")["items"]


def test_the_charts_network_policy_does_not_undo_another_one(release: Release) -> None:
    def add(name: str, **spec: object) -> None:
        release.request("POST", "networkpolicies", {"metadata": {"name": name}, "spec": spec}, "networking.k8s.io")

    add("of-others", podSelector={"matchLabels": {"app": "shop"}})
    add("outgoing", podSelector={}, policyTypes=["Egress"])
    release.apply("--dry-run=server")
    add("deny-all", podSelector={})
    release.apply(refusal="the NetworkPolicy deny-all may restrict")
    release.apply(networkPolicy={"clients": [{"namespaceSelector": {}}]})


def test_a_helm_upgrade_cannot_change_settings_that_all_nodes_must_share(release: Release) -> None:
    release.apply(replicas=5)
    for change in ({"controllers": 5}, {"clusterDomain": "other"}, {"tls": {"secret": "tls"}}):
        release.apply("--no-hooks", **change, refusal="a running cluster cannot change")


def test_a_journal_volume_is_added_by_replacing_the_stateful_set(release: Release) -> None:
    storage = {"className": "fast", "journalSize": "1Gi"}
    release.apply(storage={"className": "fast"})
    release.apply("--no-hooks", storage=storage, refusal="Forbidden")
    release.run("kubectl", "delete", "statefulset", "kafka")  # No controller runs that could orphan the pods.
    release.apply("--no-hooks", storage=storage)
    spec = release.stateful_set()["spec"]
    assert spec["volumeClaimTemplates"][1]["spec"]["storageClassName"] == "fast"
    (container,) = spec["template"]["spec"]["containers"]
    (path,) = (mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == "journal")
    assert {"name": "KAFKA_OTTLA_JOURNAL_DIR", "value": path} in container["env"]


def test_scaling_keeps_the_pod_template_and_refuses_leftover_volume_claims(release: Release) -> None:
    release.apply(external={"type": "NodePort", "allowAnonymous": True})
    before = release.stateful_set()["spec"]
    claim = before["volumeClaimTemplates"][0] | {"metadata": {"name": "data-kafka-4"}}
    release.request("POST", "persistentvolumeclaims", claim)
    release.apply("--no-hooks", replicas=5, refusal="data-kafka-4 is left from an earlier broker 4")
    release.apply("--no-hooks", replicas=5, storage={"reuseClaims": True})
    assert release.stateful_set()["spec"] == before | {"replicas": 5}
    assert release.request("GET", "services/kafka-4-external")["spec"]["ports"][0]["nodePort"] == 31094


def test_a_helm_reinstall_must_match_the_volume_claims_of_the_previous_installation(release: Release) -> None:
    release.apply(replicas=5)
    claim = release.stateful_set()["spec"]["volumeClaimTemplates"][0] | {"metadata": {"name": "data-kafka-4"}}
    release.request("POST", "persistentvolumeclaims", claim)
    release.run("helm", "uninstall", "kafka")
    release.apply(replicas=4, refusal="Install with replicas=5")
    release.apply(controllers=5, refusal="cannot change")
    release.apply()
    release.run("helm", "uninstall", "kafka")
    release.request("PATCH", "persistentvolumeclaims/data-kafka-4", {"metadata": {"finalizers": None}})
    release.request("DELETE", "persistentvolumeclaims/data-kafka-4")
    release.apply(replicas=1, controllers=1)


def test_only_a_helm_upgrade_can_change_the_number_of_brokers(release: Release, plane: ControlPlane) -> None:
    scale, refusal = ("scale", "statefulset/kafka"), "the chart's value `replicas`"
    release.apply(replicas=5)
    probe = (f"--namespace={release.namespace}", *scale, "--replicas=4", "--dry-run=server")
    until("the policy is in force", 60, lambda: refusal in plane.run("kubectl", *probe).stdout)
    for replicas in (4, 6):
        release.run("kubectl", *scale, f"--replicas={replicas}", refusal=refusal)
        patch = json.dumps({"spec": {"replicas": replicas}})
        release.run("kubectl", "patch", "statefulset/kafka", f"--patch={patch}", refusal=refusal)
    release.run("kubectl", "rollout", "restart", "statefulset/kafka")
    release.apply("--no-hooks", replicas=4)
    release.run("kubectl", *scale, "--replicas=0")
    for replicas in (3, 6):
        release.run("kubectl", *scale, f"--replicas={replicas}", refusal=refusal)
    until("the policy has the new number", 60, lambda: refusal not in plane.run("kubectl", *probe).stdout)
    release.run("kubectl", *scale, "--replicas=4")
    release.apply("--no-hooks", replicas=3)
    assert release.stateful_set()["spec"]["replicas"] == 3

    unguarded = Release(plane, f"{release.namespace}-other")
    unguarded.apply(scaleGuard=False)
    unguarded.run("kubectl", *scale, "--replicas=4")
