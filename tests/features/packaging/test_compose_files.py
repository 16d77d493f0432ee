"""Twenty compose files with the Kafka settings of twenty public projects, and Ottla's image in place of Kafka's.

Published ports, container names and other services are left out, health checks run more often, and Debian's ZooKeeper
replaces the ZooKeeper images.
"""

from collections.abc import Callable
from pathlib import Path

import pytest

from features.packaging.projects import RECORDS, Project

pytestmark = [pytest.mark.full, pytest.mark.docker, pytest.mark.timeout(1200)]

FILES = Path(__file__).parent / "compose"
_SCRAM = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=app -X sasl.password="
#: For each file, the options with which a client in the first broker's container connects.
WITH_VOLUME = {
    "apache-cluster-id-check": "",
    "apache-init-container": "-b kafka:29092",
    "apache-log-dirs-beside-volume": "",
    "apache-topics-check": "",
    "apache-volume-in-tmp": "",
    "bitnami-sasl": f"{_SCRAM}secret",
    "bitnami-three-nodes": "",
    "bitnami-zookeeper-bind-mount": "",
    "cp-zookeeper-broker-0": "",
    "cp-zookeeper-no-id": "",
}
WITHOUT_VOLUME = {
    "apache-api-versions-check": "",
    "apache-three-nodes": "-b kafka-1:19092",
    "bitnami-kraft": "",
    "bitnami-zookeeper-plain-variables": "-b localhost:19092",
    "cp-broker-id-only": "",
    "cp-edited-scripts": "",
    "cp-node-0": "-b kafka:9092",
    "cp-zookeeper-broker-1": "",
}
#: The services that stop, and the line that they name.
REFUSED = {
    "cp-sasl-unsigned-tokens": (["kafka"], "KAFKA_SASL_OAUTHBEARER_EXPECTED_SCOPE"),
    "cp-zookeeper-three-brokers": (["kafka-2", "kafka-3"], "  KAFKA_CONTROLLER_QUORUM_VOTERS="),
}


def test_every_compose_file_has_a_test() -> None:
    assert sorted(file.stem for file in FILES.glob("*.yml")) == sorted([*WITH_VOLUME, *WITHOUT_VOLUME, *REFUSED])


def down_and_up(files: Project) -> None:
    files.down()
    files.up()


def stop_and_start(files: Project) -> None:
    files.compose("stop")
    files.compose("start")


def keeps_records(files: Project, options: str, restart: Callable[[Project], None]) -> None:
    services = sorted(files.compose("config", "--services").split())
    brokers = [name for name in services if name.startswith("kafka")]

    def wait() -> None:
        for broker in brokers:
            files.wait_ready(broker)
        if "init" in services:
            assert files.exit_code("init") == 0, files.log("init")
            assert "created" in files.execute(brokers[0], "ottla", "topic", "list", *options.split())

    files.up()
    wait()
    files.write(brokers[0], *options.split())
    restart(files)
    wait()
    assert files.read(brokers[0], *options.split()) == RECORDS


@pytest.mark.parametrize("name", WITH_VOLUME)
def test_records_survive_docker_compose_down_and_up(project: Callable[..., Project], name: str) -> None:
    keeps_records(project(FILES / f"{name}.yml"), WITH_VOLUME[name], down_and_up)


@pytest.mark.parametrize("name", WITHOUT_VOLUME)
def test_records_survive_docker_compose_stop_and_start(project: Callable[..., Project], name: str) -> None:
    keeps_records(project(FILES / f"{name}.yml"), WITHOUT_VOLUME[name], stop_and_start)


@pytest.mark.parametrize("name", REFUSED)
def test_an_unsupported_compose_file_stops_the_node_with_the_setting_to_change(
    project: Callable[..., Project], name: str
) -> None:
    files, (services, line) = project(FILES / f"{name}.yml").up(), REFUSED[name]
    for service in services:
        assert line in files.refusal(service)
