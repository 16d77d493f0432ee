"""A node that refuses to start changes nothing on disk (guarantee `no-unrequested-deletion`). A directory only
formatted by Kafka is accepted.
"""

import os
import shutil
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from harness import http, tagged
from harness.ottla import OttlaProcesses
from harness.refusals import assert_refused, snapshot
from harness.waiting import until

CLUSTER_ID = "b3BlcmF0aW9ucy10ZXN0cw"
SEGMENT = "00000000000000000000.log"


def format_like_kafka(directory: Path, node: int) -> None:
    directory.mkdir()
    (directory / "bootstrap.checkpoint").touch()
    lines = [f"cluster.id={CLUSTER_ID}", f"directory.id=AAECAwQFBgcICQoL{node:03}ODw", f"node.id={node}", "version=1"]
    (directory / "meta.properties").write_text("\n".join(lines))


@pytest.fixture
def unstarted(binary: Path) -> Iterator[OttlaProcesses]:
    cluster = OttlaProcesses(binary, brokers=1)
    yield cluster
    print(cluster.log_tails())
    cluster.close(failed=False)


@pytest.mark.parametrize("log", ["orders-0", "__cluster_metadata-0"])
def test_a_node_refuses_to_start_on_a_directory_with_kafkas_data(unstarted: OttlaProcesses, log: str) -> None:
    data = unstarted.data_dir(1)
    format_like_kafka(data, 1)
    (data / ".kafka_cleanshutdown").write_text('{"version":0,"brokerEpoch":7}')
    (data / log).mkdir()
    (data / log / SEGMENT).touch()
    assert_refused(unstarted, 1, "Apache Kafka")
    (data / "meta.properties").write_text("version=0\nbroker.id=1\n")
    assert_refused(unstarted, 1, "ZooKeeper")


def test_a_combined_node_refuses_to_start_with_a_wrong_cluster_id_or_without_its_metadata(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({"cluster.id": CLUSTER_ID}, brokers=1)
    cluster.stop(1)
    assert_refused(cluster, 1, "belongs to cluster", {"cluster.id": "another"})
    shutil.rmtree(cluster.data_dir(1) / "__cluster_metadata")
    assert_refused(cluster, 1, "quorum was recreated")


def test_a_dedicated_broker_refuses_to_join_a_recreated_quorum_or_another_cluster(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster({"cluster.id": CLUSTER_ID}, brokers=1, controllers=1)
    cluster.cli.run("topic create orders")
    tagged.write(cluster, "orders", "kept")
    cluster.stop(1)

    cluster.pause(101)
    until("the pause", 10, lambda: cluster.is_paused(101))
    address = f"127.0.0.1:{cluster.nodes[1].controller_port}"
    elsewhere = {"listeners": f"CONTROLLER://{address}", "controller.quorum.voters": f"101@{address}",
                 "http.listener": "{}:{}".format(*cluster.nodes[1].http)}
    assert_refused(cluster, 101, "locked by another process", elsewhere)
    cluster.kill(101)
    assert_refused(cluster, 101, "belongs to node",
                   elsewhere | {"node.id": "7", "controller.quorum.voters": f"7@{address}"})
    assert_refused(cluster, 1, "belongs to node", {"node.id": "7"})
    for node in cluster.node_ids:
        assert_refused(cluster, node, "belongs to cluster", {"cluster.id": "another"})

    before = snapshot(cluster.data_dir(1))
    cluster.start_node(1)
    until("the wait for a controller", 20, lambda: http.get(cluster.nodes[1].http, "/readyz"))
    cluster.stop(1, limit_s=10)
    assert snapshot(cluster.data_dir(1)) == before

    shutil.rmtree(cluster.data_dir(101))
    cluster.restart(101)
    assert_refused(cluster, 1, "quorum was recreated")
    shutil.rmtree(cluster.data_dir(1))
    assert_refused(cluster, 1, "the cluster id is", {"cluster.id": "another"})


def assert_serves_across_a_crash(cluster: OttlaProcesses, between: Callable[[], object] = lambda: None) -> None:
    assert cluster.cli.run("cluster id").out.strip() == CLUSTER_ID
    cluster.cli.run("topic create orders")
    written = tagged.write(cluster, "orders", "kept")
    cluster.kill(*cluster.node_ids)
    between()
    cluster.start()
    assert tagged.read(cluster, "orders") == written


@pytest.mark.parametrize("controllers", [0, 1])
def test_a_directory_formatted_by_kafka_is_accepted_and_sets_the_cluster_id(binary: Path, controllers: int) -> None:
    cluster = OttlaProcesses(binary, brokers=1, controllers=controllers)
    for node in cluster.node_ids:
        format_like_kafka(cluster.data_dir(node), node)
    with cluster:
        assert_serves_across_a_crash(cluster)


@pytest.mark.full
@pytest.mark.kafka_home
@pytest.mark.parametrize("options", [[], ["--standalone"]])
def test_a_start_script_may_run_kafka_storage_format_before_every_start(
    unstarted: OttlaProcesses, options: list[str]
) -> None:
    text = (unstarted.directory / "node-1.properties").read_text()
    config = unstarted.directory / "kafka.properties"
    config.write_text(text.replace("quorum.voters=1@", "quorum.bootstrap.servers=") if options else text)
    tool = Path(os.environ["KAFKA_HOME"]) / "bin/kafka-storage.sh"

    def run_format() -> None:
        subprocess.run([tool, "format", "--ignore-formatted", "-t", CLUSTER_ID, "-c", config, *options], check=True)

    run_format()
    unstarted.start()
    assert_serves_across_a_crash(unstarted, run_format)


@pytest.mark.full
@pytest.mark.parametrize("pattern", ["*.log", "CURRENT"])
def test_a_controller_refuses_to_start_if_a_metadata_file_is_missing(unstarted: OttlaProcesses, pattern: str) -> None:
    unstarted.start()
    unstarted.cli.run("topic create orders")
    unstarted.kill(1)
    for path in unstarted.data_dir(1).glob(f"__cluster_metadata/{pattern}"):
        path.unlink()
    assert_refused(unstarted, 1, "a file is missing or damaged")
