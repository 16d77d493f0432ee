"""The topics of `ottla dev --topic` and `ottla.create.topics` exist when a node is ready; errors of `ottla dev`."""

import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import requests
from confluent_kafka.admin import AdminClient, ConfigResource

from features.cli import LIMIT_S
from harness import topics
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.process import spawned
from harness.waiting import until


@contextmanager
def dev(binary: Path, work: Path, *options: str) -> Iterator[AdminClient]:
    """Runs three nodes that keep their data in `work`, and kills them."""
    port, log = free_block(15), work / "log"
    no_http = ["--override=http.listener=", "--override=ottla.schema.registry.listener="]
    with spawned([binary, "dev", f"--port={port}", f"--data-dir={work}", *no_http, *options], log):
        until("the banner", LIMIT_S, lambda: "Ctrl-C" in log.read_text(), poll_s=0.01)
        yield topics.admin(f"localhost:{port}")


def sizes(admin: AdminClient) -> dict[str, tuple[int, int]]:
    """Returns the numbers of partitions and replicas of each topic."""
    found = admin.list_topics(timeout=LIMIT_S).topics
    return {name: (len(topic.partitions), len(topic.partitions[0].replicas)) for name, topic in found.items()}


def test_ottla_dev_is_ready_with_its_topics_on_all_brokers(binary: Path, tmp_path: Path) -> None:
    with dev(binary, tmp_path, "--topic=plain", "--topic=orders:3", "--topic=prices:2:1:compact") as admin:
        assert sizes(admin) == {"plain": (1, 3), "orders": (3, 3), "prices": (2, 1)}
        (configs,) = admin.describe_configs([ConfigResource("topic", "prices")]).values()
        assert configs.result(LIMIT_S)["cleanup.policy"].value == "compact"
        assert {partition.leader for partition in topics.describe(admin, "orders").values()} == {1, 2, 3}
    assert "ottla produce plain" in (log := (tmp_path / "log").read_text()) and "cannot create" not in log


def test_a_start_creates_a_deleted_topic_again_and_leaves_a_changed_one(
    start_cluster: Callable[..., OttlaProcesses],
) -> None:
    cluster = start_cluster({"ottla.create.topics": "grown:1,deleted:2"}, brokers=1)
    cluster.cli.run("topic alter grown --partitions 4")
    cluster.cli.run("topic delete deleted --yes")
    assert sizes(topics.admin(cluster.bootstrap)) == {"grown": (4, 1)}
    cluster.stop(1)
    cluster.start_node(1)
    cluster.wait_ready(1)
    assert sizes(topics.admin(cluster.bootstrap)) == {"grown": (4, 1), "deleted": (2, 1)}


@pytest.mark.full
def test_a_node_is_not_ready_while_a_topic_lacks_brokers(binary: Path, tmp_path: Path) -> None:
    port, log = free_block(11), tmp_path / "log"
    ports = [f"--port={port}", f"--http-port={port + 1}"]
    with spawned([binary, "dev", "--brokers=1", *ports, "--override=ottla.create.topics=wide:1:2"], log):
        until("the warning", LIMIT_S, lambda: "larger than the number of brokers" in log.read_text())
        response = requests.get(f"http://127.0.0.1:{port + 1}/readyz", timeout=LIMIT_S)
        assert response.status_code == 503 and "ottla.create.topics" in response.text


def refusal(binary: Path, *options: str) -> str:
    done = subprocess.run([binary, "dev", *options], capture_output=True, text=True, timeout=LIMIT_S, check=False)
    assert done.returncode in (1, 2), done
    return done.stderr


def test_ottla_dev_refuses_an_invalid_topic(binary: Path) -> None:
    assert "number of partitions" in refusal(binary, "--topic=orders:many")
    assert "more replicas than --brokers 3" in refusal(binary, "--topic=orders:1:4")
    assert "listed twice" in refusal(binary, "--topic=orders", "--topic=orders:2")


@pytest.mark.parametrize(("offset", "option"), [(0, "--port"), (1, "--http-port"), (2, "--http-port")])
def test_ottla_dev_names_the_option_for_a_port_that_is_taken(binary: Path, offset: int, option: str) -> None:
    port = free_block(11)
    with socket.create_server(("127.0.0.1", port + offset)):
        error = refusal(binary, "--brokers=1", f"--port={port}", f"--http-port={port + 1}")
    assert f":{port + offset}: " in error and f"another port with {option}" in error
