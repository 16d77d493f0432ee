"""The section "Upgrading" of docs/operations/maintenance.md.

A node that enables unstable feature levels plays the part of a newer binary.
"""

import shutil
from pathlib import Path

import pytest

from harness import kafka, raw, tagged, topics
from harness.levels import FINALIZED, SUPPORTED, gauge
from harness.ottla import OttlaProcesses, Start
from harness.refusals import assert_refused
from harness.waiting import until

NEW, OLD = ({"ottla.unstable.levels.enable": value} for value in ("true", "false"))


def replace(cluster: OttlaProcesses, node: int, version: dict[str, str]) -> None:
    if cluster.is_running(node):
        cluster.stop(node)
    cluster.reconfigure(node, version)
    cluster.restart(node)


def test_a_feature_level_is_finalized_only_if_all_nodes_support_it_and_then_bars_old_nodes(
    start_cluster: Start
) -> None:
    cluster = start_cluster(NEW, controllers=3, only={2: OLD, 103: OLD})
    level = gauge(cluster, 103, SUPPORTED)
    assert gauge(cluster, 101, FINALIZED) == level, "one founding controller is old"
    topics.create(cluster.bootstrap, "t", 2)
    written = tagged.write(cluster, "t", "before")

    refusal = cluster.cli.run("cluster upgrade --dry-run", code=1).err
    assert "controller 103 supports" in refusal and "broker 2 supports" in refusal
    assert "controller 101" not in refusal and "broker 1 " not in refusal
    replace(cluster, 103, NEW)
    cluster.stop(2)
    assert "it is fenced" in cluster.cli.run("cluster upgrade", code=1).err
    replace(cluster, 2, NEW)
    cluster.stop(102)
    until("a new leader", 30, cluster.active_controller)
    assert "controller 102 does not respond" in cluster.cli.run("cluster upgrade", code=1).err
    replace(cluster, 102, NEW)
    assert f"every node supports level {level + 1}" in cluster.cli.run("cluster upgrade --dry-run").out
    assert gauge(cluster, 1, FINALIZED) == level

    assert f"to {level + 1}" in cluster.cli.run("cluster upgrade").out
    assert "already" in cluster.cli.run("cluster upgrade").out
    downgrade = f"cluster features --downgrade ottla.version={level} --lossy"
    assert "cannot be lowered" in cluster.cli.run(downgrade, code=1).err
    logs = "".join(cluster.log(node) for node in cluster.broker_ids)
    assert f"finalize ottla.version={level + 1}" in logs
    reason = f"ottla.version {level + 1} is finalized"
    for node in (2, 103):
        until("the level file", 30, lambda node=node: list(cluster.data_dir(node).rglob("ottla-level")))
        cluster.kill(node)
        assert_refused(cluster, node, "ottla-level shows that " + reason, OLD)
        replace(cluster, node, NEW)

    # Without a record of their own, the nodes learn the level from the quorum.
    cluster.stop(2)
    (cluster.data_dir(2) / "ottla-level").unlink()
    assert_refused(cluster, 2, reason, OLD)
    cluster.stop(103)
    shutil.rmtree(cluster.data_dir(103))
    cluster.reconfigure(103, OLD)
    cluster.start_node(103)
    assert cluster.wait_for_exit(103, 30) and reason in cluster.log(103)
    replace(cluster, 2, NEW)
    assert tagged.read(cluster, "t") == written


@pytest.mark.full
@pytest.mark.kafka_home
def test_kafka_features_sh_finalizes_a_feature_level(start_cluster: Start) -> None:
    cluster = start_cluster(brokers=1)
    level = gauge(cluster, 1, FINALIZED) + 1
    replace(cluster, 1, NEW)
    command = (kafka.kafka_home(), "kafka-features.sh", "--bootstrap-server", cluster.bootstrap)
    kafka.tool(*command, "upgrade", "--feature", f"ottla.version={level}")
    (row,) = (line for line in kafka.tool(*command, "describe").splitlines() if "ottla.version" in line)
    assert f"FinalizedVersionLevel: {level}" in row


def test_a_new_cluster_starts_at_the_feature_level_of_its_controllers(start_cluster: Start) -> None:
    cluster = start_cluster(NEW, brokers=1, controllers=1)
    level = gauge(cluster, 101, FINALIZED)
    assert level == gauge(cluster, 101, SUPPORTED)
    cluster.stop(1)
    shutil.rmtree(cluster.data_dir(1))
    cluster.reconfigure(1, OLD)
    cluster.start_node(1)
    assert cluster.wait_for_exit(1, 30) and f"ottla.version {level} is finalized" in cluster.log(1)


@pytest.mark.parametrize("file", ["ottla-boot", "__cluster_metadata/ottla-sequence"])
def test_a_single_file_of_version_0_1_0_is_enough_for_a_refusal(start_cluster: Start, file: str) -> None:
    cluster = start_cluster(brokers=1)
    cluster.stop(1)
    (cluster.data_dir(1) / file).write_text(f"{Path(file).name}-1 7 0badc0de\n")
    assert_refused(cluster, 1, "ottla mirror")


def test_update_features_changes_kafkas_feature_levels_with_kafkas_error_codes(start_cluster: Start) -> None:
    node = start_cluster(brokers=1).nodes[1]
    address = node.address

    def update(version: int, feature: str, level: int, **direction: int) -> tuple[int, int]:
        updates = [dict(Feature=feature, MaxVersionLevel=level, **direction)]
        response = raw.call(address, "UpdateFeatures", version, timeoutMs=10_000, FeatureUpdates=updates)
        return response["ErrorCode"], len(response.get("Results", []))

    # Clients of version 0 look only at the error of the whole response.
    assert (update(0, "no.such.feature", 1), update(0, "group.version", 1)) == ((95, 0), (0, 1))
    assert update(2, "transaction.version", 1, UpgradeType=2) == (0, 0)
    assert update(2, "transaction.version", 2, UpgradeType=2) == (95, 0), "the level is now 1"
    assert update(2, "transaction.version", 2, UpgradeType=1) == (0, 0)


@pytest.mark.parametrize("has_replicas", [False, True])
def test_a_stopped_broker_is_no_longer_listed_in_metadata_once_its_process_exits(
    start_cluster: Start, has_replicas: bool
) -> None:
    # With this grace period, only the broker's own request can have it fenced in time.
    cluster = start_cluster({"ottla.broker.fencing.grace.ms": "1500"}, controllers=1)
    if has_replicas:
        topics.create(cluster.bootstrap, "t", 2)
    other = cluster.nodes[1]
    for _ in range(3):
        cluster.stop(2)
        listed = raw.call(other.address, "Metadata", 1, Topics=[])["Brokers"]
        assert {broker["NodeId"] for broker in listed} == {1, 3}
        cluster.restart(2)
