"""The chart's pods on three nodes, driven by Helm and kubectl, under a checked load."""

import json
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from features.kubernetes import nodes
from features.kubernetes.control_plane import ZONE, Release
from features.kubernetes.pods import Pods
from harness import topics
from harness.audit import audit_load
from harness.load import SteadyLoad
from harness.security import Pki
from harness.waiting import until

pytestmark = [
    pytest.mark.full, pytest.mark.docker, pytest.mark.root, pytest.mark.isolated("mount"), pytest.mark.timeout(1800),
]

_SERVICE = "kafka.test.svc.cluster.local"
_PARTITIONS = 6
_LIMIT_S = 420
#: All pods share the cores of one machine with Kubernetes, and one disk, which may be nearly full.
_CONFIG = {"ottla.controller.election.timeout.ms": 2000, "ottla.balancer.disk.percent.max": 100}


@pytest.fixture
def pods(binary: Path, workspace: Path) -> Iterator[Pods]:
    if nodes.has_apparmor():
        pytest.skip("THE HELM CHART IS NOT TESTED WITH PODS: Docker confines containers with AppArmor")
    with nodes.running(binary, workspace) as cluster:
        release = Release(cluster.plane, "test")
        # Each node counts all cores of the machine as its own, and there may be only two.
        release.values = {"image": nodes.IMAGE, "config": _CONFIG, "resources": {"requests": {"cpu": "100m"}}}
        with closing(Pods(release, cluster, workspace)) as pods:
            yield pods
            (workspace / "events.log").write_text(release.run("kubectl", "events"))
            pods.check()


def _wait(pods: Pods, label: str, condition: Callable[[], object]) -> None:
    until(label, _LIMIT_S, lambda: pods.check() or condition(), 0.5)


def _wait_for_rollout(pods: Pods) -> None:
    def is_done() -> bool:
        found = pods.release.stateful_set()
        status, counts = found["status"], ("replicas", "readyReplicas", "updatedReplicas")
        is_current = status.get("observedGeneration") == found["metadata"]["generation"]
        return is_current and all(status.get(count, 0) == found["spec"]["replicas"] for count in counts)

    _wait(pods, "all pods are updated and ready", is_done)


def _ottla(pods: Pods, command: str) -> Any:
    done = pods.execute("kafka-0", f"ottla {command} -o json")
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)


def _wait_for_writes(load: SteadyLoad) -> None:
    sent = len(load.acks)
    until("writes to all partitions", 60, lambda: len(load.first_acks_after(0, sent)) == _PARTITIONS, 0.1)


@contextmanager
def _checked_load(pods: Pods, bootstrap: str) -> Iterator[SteadyLoad]:
    _ottla(pods, f"topic create orders -p {_PARTITIONS} -r 3")
    with SteadyLoad(bootstrap, "orders", _PARTITIONS, 50) as load:
        _wait_for_writes(load)
        yield load
        _wait_for_writes(load)
    found = audit_load(bootstrap, load)
    assert not found.violations and not load.acks.errors
    _ottla(pods, "cluster health --wait 2m")


def _secure(pods: Pods, patch: pytest.MonkeyPatch) -> dict[str, Any]:
    """Creates the secrets, logs the test's clients in, and returns the values for TLS, SASL and load balancers."""
    pki, password = Pki(pods.directory / "authority"), "a $secret, [with] ${odd:signs}"
    node = pki.issue("node", hosts=f"DNS:*.kafka-nodes.test.svc.cluster.local,DNS:{_SERVICE},DNS:*.example.com")
    files = {"tls.crt": node.certificate, "tls.key": node.key, "ca.crt": pki.ca}
    secrets = {"tls": {name: path.read_text() for name, path in files.items()}, "admin": {"password": password}}
    for name, data in secrets.items():
        pods.release.request("POST", "secrets", {"metadata": {"name": name}, "stringData": data})
    client = {
        "security.protocol": "SASL_SSL", "ssl.ca.location": str(pki.ca), "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": "admin", "sasl.password": password,
    }
    for key, value in client.items():
        patch.setitem(topics.CLIENT, key, value)
    return {
        "tls": {"secret": "tls"}, "sasl": {"secret": "admin", "nodeSubject": "CN=node"},
        "external": {"type": "LoadBalancer", "host": "kafka-{id}.example.com"}, "onePodPerNode": False,
    }


def test_a_deleted_or_killed_pod_returns_with_its_records(pods: Pods) -> None:
    pods.release.apply("--wait")
    assert {pod["spec"]["nodeName"] for pod in pods.existing.values()} == set(nodes.ZONES)
    # The volume belongs to root, and only fsGroup lets the broker write to it.
    assert pods.execute("kafka-0", "stat --format=%u:%g /var/lib/ottla /var/lib/ottla/data").stdout.split() == [
        "0:10001", "10001:10001",
    ]
    with _checked_load(pods, f"{_SERVICE}:9092") as load:
        address = pods.existing["kafka-1"]["status"]["podIP"]
        pods.release.run("kubectl", "delete", "pod", "kafka-1")
        _wait(pods, "a new address", lambda: address not in json.dumps(pods.existing.get("kafka-1", address)))
        _wait(pods, "the new pod is ready", lambda: nodes.is_ready(pods.existing["kafka-1"]))
        _wait_for_writes(load)

        pods.kill("kafka-0")
        _wait(pods, "the container restarts", lambda: pods.container("kafka-0")["restartCount"] == 1)
        _wait(pods, "the new container is ready", lambda: pods.container("kafka-0")["ready"])
    assert pods.stops == [("kafka-1", [])]
    assert [pods.container(f"kafka-{node}")["restartCount"] for node in range(3)] == [1, 0, 0]


def test_a_rolling_update_stops_a_broker_only_when_that_is_safe(pods: Pods) -> None:
    release = pods.release
    release.apply("--wait")
    _wait_for_rollout(pods)
    with _checked_load(pods, f"{_SERVICE}:9092") as load:
        release.apply(config=_CONFIG | {"num.partitions": 2})
        _wait_for_rollout(pods)
        assert pods.stops == [("kafka-2", []), ("kafka-1", []), ("kafka-0", [])]

        # A wrong property takes down one pod, and a rollback repairs it.
        release.apply(config=_CONFIG | {"num.partitions": 0})
        _wait(pods, "the new pod fails", lambda: "num.partitions=0" in pods.log("kafka-2"))
        _wait_for_writes(load)
        release.run("helm", "rollback", "kafka")
        _wait_for_rollout(pods)
        assert pods.stops[3:] == [("kafka-2", [])]

        # With a broker down, the budget refuses an eviction, but only the hook holds back an update.
        node = pods.existing["kafka-0"]["spec"]["nodeName"]
        release.run("kubectl", "drain", node, f"--timeout={_LIMIT_S}s")
        budget = ("GET", "poddisruptionbudgets/kafka", None, "policy")
        _wait(pods, "the budget is used up", lambda: release.request(*budget)["status"]["currentHealthy"] == 2)
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "kafka-1"}}
        with pytest.raises(OSError, match="429"):
            release.request("POST", "pods/kafka-1/eviction", eviction)
        before = len(pods.log("kafka-2"))
        release.apply(config=_CONFIG | {"num.partitions": 3})
        _wait(pods, "the hook waits", lambda: "waiting: " in pods.log("kafka-2")[before:] or pods.stops[5:])
        _wait_for_writes(load)
        assert pods.stops[4:] == [("kafka-0", [])]
        release.run("kubectl", "uncordon", node)
        _wait_for_rollout(pods)
        assert [name for name, _ in pods.stops[5:]] == ["kafka-2", "kafka-1", "kafka-0"]

        # All pods stop, and start again on their volumes with new addresses.
        release.apply(safeToStopSeconds=1)
        _wait_for_rollout(pods)
        for replicas in (0, 3):
            release.run("kubectl", "scale", "statefulset/kafka", f"--replicas={replicas}")
            _wait_for_rollout(pods)


def test_a_secured_cluster_in_three_zones_grows_and_shrinks(pods: Pods, monkeypatch: pytest.MonkeyPatch) -> None:
    def leaving() -> list[int]:
        brokers = _ottla(pods, "cluster balance --dry-run")["brokers"]
        return [broker["id"] for broker in brokers if "decommissioning" in broker["conditions"]]

    def shrunk() -> None:
        assert holders() == {0, 1, 2}
        _wait_for_rollout(pods)
        _wait(pods, "the stopped brokers are removed", lambda: not leaving())
        _ottla(pods, "cluster health --wait 2m")

    def holders() -> set[int]:
        partitions = topics.describe(admin, "orders") or {}
        return {broker for partition in partitions.values() for broker in partition.isr}

    def grow(replicas: int) -> None:
        release.apply(replicas=replicas)
        _wait_for_rollout(pods)
        _wait(pods, "the new brokers have replicas", lambda: holders() == set(range(replicas)))

    release, bootstrap = pods.release, "kafka-0.example.com:9094,kafka-1.example.com:9094"
    config = _CONFIG | {"ottla.balancer.delay.ms": 1000}
    release.apply(**_secure(pods, monkeypatch), zones={"label": ZONE}, config=config)
    _wait_for_rollout(pods)
    admin = topics.admin(f"{_SERVICE}:9092")
    with _checked_load(pods, bootstrap):
        grow(5)

        # Four replicas do not fit on three brokers.
        _ottla(pods, "topic create wide -p 1 -r 4")
        release.apply(replicas=3, refusal="pre-upgrade hooks failed")
        assert "wide-0 needs 4" in pods.log("kafka-decommission")
        assert release.stateful_set()["spec"]["replicas"] == 5 and not leaving()
        _ottla(pods, "topic delete wide --yes")

        # This is what a scale-down leaves behind if Helm's timeout ends it.
        _ottla(pods, "broker decommission 4 --yes")
        assert leaving() == [4]
        release.apply()
        assert not leaving()

        release.apply(replicas=3)
        shrunk()
        release.apply(replicas=4, refusal="data-kafka-3 is left")
        release.run("kubectl", "delete", "persistentvolumeclaim", "data-kafka-3")
        grow(4)
        release.run("helm", "rollback", "kafka")
        shrunk()

        # A broker that never started is no obstacle. These find no volume.
        release.run("kubectl", "delete", "persistentvolumeclaim", "data-kafka-3", "data-kafka-4")
        volumes = release.plane.request("GET", "/api/v1/persistentvolumes")["items"]
        unused = [volume["metadata"]["name"] for volume in volumes if "claimRef" not in volume["spec"]]
        release.run("kubectl", "delete", "persistentvolume", "--wait=false", *unused)
        release.apply(replicas=6)
        _wait(pods, "the pods exist", lambda: "kafka-5" in pods.existing)
        release.apply(replicas=3)
        shrunk()
    assert {name for name, _ in pods.stops} == {"kafka-3", "kafka-4"}


def test_a_secured_cluster_restarts_behind_its_load_balancers(pods: Pods, monkeypatch: pytest.MonkeyPatch) -> None:
    values = _secure(pods, monkeypatch)
    pods.release.apply(**values, replicas=4, zones={"label": ZONE}, schemaRegistry={"enabled": True})
    _wait_for_rollout(pods)
    racks = {broker["id"]: broker["rack"] for broker in _ottla(pods, "cluster describe")["brokers"]}
    assert {racks[controller] for controller in range(3)} == {"a", "b", "c"}
    registry = pods.execute("kafka-0", f"ottla healthcheck --url https://{_SERVICE}:8081/subjects")
    assert "401" in registry.stderr
    for port in (9091, 9092, 9094):
        login = f"-X security.protocol=SSL -X ssl.ca.location=/etc/ottla/tls/ca.crt -b kafka-0.example.com:{port}"
        anonymous = f"env -u OTTLA_COMMAND_CONFIG ottla topic list --timeout 2s {login}"
        assert pods.execute("kafka-0", anonymous).returncode == 1
    with _checked_load(pods, "kafka-0.example.com:9094,kafka-1.example.com:9094"):
        pods.release.run("kubectl", "rollout", "restart", "statefulset/kafka")
        _wait_for_rollout(pods)
    assert pods.stops == [(f"kafka-{node}", []) for node in (3, 2, 1, 0)]
    assert all(f"it is safe to stop node {node}" in pods.log(f"kafka-{node}") for node in range(4))


def test_a_single_node_needs_its_zone_and_advertises_its_node_port(pods: Pods) -> None:
    # Kubernetes does not copy this label to pods.
    zones, external = {"label": "kubernetes.io/hostname"}, {"type": "NodePort", "allowAnonymous": True}
    pods.release.apply(replicas=1, controllers=1, zones=zones, external=external)
    _wait(pods, "the start fails", lambda: "the pod has no label kubernetes.io/hostname" in pods.log("kafka-0"))
    pods.release.apply(zones={})
    _wait_for_rollout(pods)
    host = pods.release.request("GET", "pods/kafka-0")["status"]["hostIP"]
    brokers = topics.admin(f"{host}:31090").list_topics(timeout=30).brokers
    assert [(broker.host, broker.port) for broker in brokers.values()] == [(host, 31090)]
    pods.release.run("helm", "uninstall", "kafka")
    _wait(pods, "the pod is gone", lambda: not pods.existing)
    assert pods.stops == [("kafka-0", [])] and "waiting: " not in pods.log("kafka-0")
    assert len(pods.release.request("GET", "persistentvolumeclaims")["items"]) == 1
