"""Where the image keeps its data, which commands it runs, and what it does with ZooKeeper's settings.

See crates/node/server/src/image.rs.
"""

import os
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from features.packaging.projects import LIMIT_S, RECORDS, Project, run
from harness import containers
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.docker, pytest.mark.timeout(1200)]

Make = Callable[..., Project]
CP = "/var/lib/kafka/data"
ZOOKEEPER = {"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1"}


def node(**settings: Any) -> dict:
    return {"image": "${OTTLA_IMAGE}", **settings}


def single(*volumes: str, **settings: Any) -> dict:
    return {"services": {"kafka": node(volumes=volumes, **settings)}, "volumes": {"one": None, "two": None}}


def with_zookeeper(**brokers: dict) -> dict:
    services = {name: node(environment=ZOOKEEPER | variables) for name, variables in brokers.items()}
    return {"services": {**services, "zookeeper": {"image": "${ZOOKEEPER_IMAGE}"}}}


def written(files: Project) -> Project:
    files.up().wait_ready()
    files.write()
    return files


def assert_kept(files: Project) -> None:
    files.up().wait_ready()
    assert files.read() == RECORDS


def test_the_image_runs_programs_and_commands_of_ottla(image: str) -> None:
    assert run("docker", "run", "--rm", image, "sh", "-c", "id -u") == "10001\n"
    assert "Usage: ottla topic list" in run("docker", "run", "--rm", image, "topic", "list", "--help")
    names = re.findall(r"(?m)^  ([a-z][a-z-]+)  ", run("docker", "run", "--rm", image, "--help"))
    assert {"server", "topic"} <= set(names)
    hidden = 'for name; do command -v "$name"; done; true'
    assert run("docker", "run", "--rm", image, "sh", "-c", hidden, "-", *names) == ""


@pytest.mark.parametrize("command", [
    "/etc/kafka/docker/run",
    "/opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh",
    "/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/kraft/server.properties --override num.partitions=2",
])
def test_a_start_command_serves_and_stops_gracefully(project: Make, command: str) -> None:
    check = "</dev/tcp/localhost/9092 && nc -z localhost 9092 && cub kafka-ready 1 20 -b localhost:9092"
    files = project(single(command=command, healthcheck={"test": ["CMD", "bash", "-c", check], "interval": "1s"})).up()
    files.wait_ready()
    files.execute("kafka", "sh", "-c", "! cub kafka-ready -b localhost:9092 2 1")
    files.compose("stop")
    assert files.exit_code("kafka") == 0


def test_every_start_command_starts_a_node(project: Make, image: str) -> None:
    commands = [
        "/__cacert_entrypoint.sh /etc/kafka/docker/run", "/etc/kafka/docker/launch",
        "/etc/confluent/docker/run", "/etc/confluent/docker/launch",
        "/entrypoint.sh /run.sh", "/opt/bitnami/scripts/kafka/entrypoint.sh /opt/bitnami/scripts/kafka/run.sh",
        "/usr/bin/kafka-server-start /etc/kafka/kafka.properties",
        "/usr/bin/kafka-server-start.sh /etc/kafka/server.properties",
        "/opt/kafka/bin/kafka-server-start.sh /opt/kafka/config/server.properties",
        "/opt/bitnami/kafka/bin/kafka-server-start.sh /opt/bitnami/kafka/config/server.properties",
    ]
    targets = ["(", "-lname", "/usr/bin/kafka-server-start", "-o", "-lname", "/usr/local/libexec/ottla", ")"]
    links = run("docker", "run", "--rm", "--user=root", image, "find", "/", "-xdev", *targets).split()
    assert links and set(links) <= set(" ".join(commands).split()), "a start command has no test"
    services = {f"node-{index}": node(entrypoint=line, network_mode="none") for index, line in enumerate(commands)}
    files = project({"services": services}).up()
    for service in services:
        files.wait_ready(service)


def test_the_first_error_stops_the_installation() -> None:
    containers.make_base_image()
    # No directory can be made below a file.
    script = "useradd ottla && touch /opt/bitnami && bash /image/install.sh"
    mount = f"--volume={containers.DEPLOY / 'image'}:/image:ro"
    command = ["docker", "run", "--rm", mount, containers.BASE_IMAGE, "sh", "-c", script]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and done.stderr.count("cannot create directory") == 1, done.stderr


@pytest.mark.parametrize(("line", "is_refused"), [
    ("echo authorizer.class.name=x >>/opt/bitnami/kafka/config/server.properties", True),
    ("(sleep 9 && kafka-acls.sh --add --deny-principal User:a --topic t) &", True),
    ("(sleep 9 && kafka-topics.sh --create --topic t) & # see server.properties", False),
])
def test_an_init_script_that_may_restrict_access_is_not_skipped(
    project: Make, tmp_path: Path, line: str, is_refused: bool
) -> None:
    (tmp_path / "init.sh").write_text(f"{line}\n")
    (tmp_path / "init.sh").chmod(0o644)
    mount = "./init.sh:/docker-entrypoint-initdb.d/init.sh:ro"
    files = project(single(mount, environment={"KAFKA_CFG_NUM_PARTITIONS": "2"})).up()
    if is_refused:
        assert "may restrict access" in files.refusal()
    else:
        files.wait_ready()


def test_a_node_starts_with_the_topics_of_its_variable(project: Make) -> None:
    files = project(single(environment={"KAFKA_CREATE_TOPICS": "kept:3:1,prices:1:1:compact"})).up()
    files.wait_ready()
    assert files.read() == []
    assert "compact" in files.execute("kafka", "ottla", "topic", "describe", "prices")


@pytest.mark.parametrize(("directory", "command"), [
    ("/mnt/shared/config", "server"),
    ("/etc/kafka", "server --override log.retention.hours=3"),
    ("/opt/kafka/config/kraft", "/etc/kafka/docker/run"),
])
def test_a_mounted_properties_file_is_read(project: Make, tmp_path: Path, directory: str, command: str) -> None:
    (tmp_path / "server.properties").write_text("num.partitions=none\n")
    files = project(single(f"./server.properties:{directory}/server.properties", command=command))
    assert "num.partitions=none" in files.up().refusal()


def test_an_unreadable_config_file_stops_the_container(project: Make, tmp_path: Path) -> None:
    (tmp_path / "config").mkdir(mode=0o700)
    refusal = project(single("./config:/mnt/shared/config")).up().refusal()
    assert "look for /mnt/shared/config/server.properties: Permission denied" in refusal


@pytest.mark.parametrize("settings", [
    {"user": "root"},
    {"user": "1234:1234", "read_only": True, "cap_drop": ["ALL"]},
], ids=["root", "other-user-on-a-read-only-root"])
def test_any_user_can_use_a_new_volume(project: Make, settings: dict) -> None:
    files = written(project(single("one:/bitnami", **settings)))
    files.down()
    assert_kept(files)


def test_data_survives_when_a_volume_is_mounted_elsewhere_or_an_empty_one_is_added(project: Make) -> None:
    # Version 0.2.0 kept its files at the root of this volume too.
    written(project(single("one:/var/lib/ottla"))).down()
    files = project(single("one:/bitnami", f"two:{CP}"))
    assert_kept(files)
    assert f'a mounted volume gets no data: to use it, set KAFKA_LOG_DIRS to a path on it unused=["{CP}"]' in files.log(
        "kafka"
    )


def test_a_volume_that_would_get_no_data_stops_the_node(project: Make, tmp_path: Path) -> None:
    mount = "${HOST_DIRECTORY}:/data"
    assert "KAFKA_LOG_DIRS=/data" in project(single(mount)).up().refusal()
    files = written(project(single(mount, environment={"KAFKA_LOG_DIRS": "/data"})))
    files.down()
    assert "KAFKA_LOG_DIRS=/data" in project(single(mount)).up().refusal(), "the volume holds the node's data"
    assert_kept(project(single(mount, environment={"KAFKA_LOG_DIRS": "/data"})))


def test_a_node_without_a_data_volume_may_mount_other_directories(project: Make, tmp_path: Path) -> None:
    (tmp_path / "host/create-topics.sh").touch()
    project(single("${HOST_DIRECTORY}:/scripts", "one:/var/log/kafka", "two:/data:ro")).up().wait_ready()


def test_a_volume_that_is_added_later_does_not_hide_the_data(project: Make) -> None:
    written(project(single()))
    files = project(single(f"one:{CP}")).up()
    assert f"/var/lib/ottla holds data, but the node would use {CP}" in files.refusal()
    # The guide's command.
    copy = ["sh", "-c", f"cp -a /var/lib/ottla/. {CP} && sync && find /var/lib/ottla -mindepth 1 -delete"]
    image = run("docker", "inspect", "--format", "{{.Image}}", files.container("kafka")).strip()
    run("docker", "run", "--rm", "--volumes-from", files.container("kafka"), image, *copy)
    assert_kept(files)
    files.down()
    assert_kept(files)


@pytest.mark.parametrize("meta", ["version=1\nnode.id=1\ncluster.id=a\n", "version=0\nbroker.id=1\n"])
def test_the_image_leaves_a_mounted_kafka_data_directory_untouched(project: Make, tmp_path: Path, meta: str) -> None:
    data = tmp_path / "host/kafka/data"
    (data / "orders-0").mkdir(parents=True)
    (data / "orders-0/00000000000000000000.log").write_text("records")
    (data / "meta.properties").write_text(meta)
    before = sorted(data.parent.parent.rglob("*"))
    refusal = project(single("${HOST_DIRECTORY}:/bitnami")).up().refusal()
    assert "holds data of Apache Kafka" in refusal and "docs/guide/migration.md" in refusal
    assert sorted(data.parent.parent.rglob("*")) == before


def test_a_data_directory_of_another_user_is_refused_with_the_compose_line_that_fixes_it(
    project: Make, tmp_path: Path
) -> None:
    (tmp_path / "host/lost+found").mkdir(mode=0o700)
    (tmp_path / "host").chmod(0o755)
    owner, mount = str(tmp_path.stat().st_uid), f"${{HOST_DIRECTORY}}:{CP}"
    assert f'`user: "{owner}"`' in project(single(mount)).up().refusal()
    project(single(mount, user=owner)).up().wait_ready()


@pytest.mark.root
def test_a_lost_and_found_directory_in_the_volume_is_ignored(project: Make, tmp_path: Path) -> None:
    (tmp_path / "host/lost+found").mkdir(mode=0o700)
    files = written(project(single(f"${{HOST_DIRECTORY}}:{CP}")))
    files.down()
    assert_kept(files)


@pytest.mark.parametrize("ids", [("0", "1"), ("-1", "-1")], ids=["0-and-1", "generated"])
def test_one_of_two_brokers_with_the_same_zookeeper_connect_refuses_to_start(
    project: Make, ids: tuple[str, str]
) -> None:
    files = project(with_zookeeper(a={"KAFKA_BROKER_ID": ids[0]}, b={"KAFKA_BROKER_ID": ids[1]})).up()

    def exited() -> list[str]:
        return [name for name in "ab" if files.state(name)["Status"] == "exited"]

    (loser,) = until("a broker exited", LIMIT_S, exited, poll_s=1)
    assert files.exit_code(loser) != 0
    assert "another broker uses ZooKeeper" in files.log(loser)
    assert "  KAFKA_CONTROLLER_QUORUM_VOTERS=" in files.log(loser)
    files.wait_ready("b" if loser == "a" else "a")


def test_a_kafka_broker_in_the_same_zookeeper_chroot_prevents_the_start(project: Make) -> None:
    files = project(with_zookeeper(a={}, b={"KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181/other"})).up("zookeeper")
    shell = ["java", "-cp", "/usr/share/java/*", "org.apache.zookeeper.ZooKeeperMain"]
    files.execute("zookeeper", "sh", "-c", "until nc -z localhost 2181; do sleep 0.5; done")
    files.execute("zookeeper", *shell, stdin="create /brokers\ncreate /brokers/ids\ncreate /brokers/ids/7\nquit\n")
    files.up().wait_ready("b")
    assert "another broker uses ZooKeeper" in files.refusal("a")


def test_a_killed_broker_restarts_although_its_old_zookeeper_session_still_exists(project: Make) -> None:
    files = written(project(with_zookeeper(kafka={})))
    files.compose("kill", "kafka")
    assert_kept(files)
    files.compose("restart", "--no-deps", "zookeeper")
    alone = "ZooKeeper knows of no other broker"
    until("the claim renewed", LIMIT_S, lambda: files.log("kafka").count(alone) == 2, poll_s=1)
    assert files.read() == RECORDS


def test_if_zookeeper_is_unreachable_only_broker_1_starts(project: Make) -> None:
    files = project(with_zookeeper(a={"KAFKA_BROKER_ID": "0"}, b={"KAFKA_BROKER_ID": "1"})).up("a", "b")
    files.wait_ready("b")
    assert "running as a single node" in files.log("b")
    assert "KAFKA_BROKER_ID=1" in files.refusal("a")


@pytest.mark.parametrize(("owner", "target"), [(1001, "/bitnami/kafka"), (1000, CP)])
def test_the_container_runs_as_the_user_of_the_kafka_image_that_owns_the_data_directory(
    project: Make, tmp_path: Path, owner: int, target: str
) -> None:
    (tmp_path / "data").mkdir(mode=0o700)
    os.chown(tmp_path / "data", owner, owner)
    files = written(project(single(f"./data:{target}")))
    status = files.execute("kafka", "cat", "/proc/1/status")
    assert re.search(rf"Uid:(\s{owner}){{4}}", status) and re.search(r"NoNewPrivs:\s1", status)
    files.down()
    assert_kept(files)
