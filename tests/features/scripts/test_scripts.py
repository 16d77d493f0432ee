"""What the scripts do without Kafka to compare with: waiting, refusing, committing and formatting."""

import os
import pty
import subprocess
from pathlib import Path

import pytest

from harness.cli import Cli
from harness.clients.scripts import LIMIT_S, NAMES, Scripts, link
from harness.cluster import Cluster
from harness.ports import free_block
from harness.process import spawned
from harness.waiting import until


def test_the_commands_of_a_kafka_tutorial_work_with_the_built_in_scripts(scripts: Scripts) -> None:
    assert scripts.run("topics -create --topic=quick --partitions 1 --replication-f 1") == "Created topic quick.\n"
    old = "--broker-list $B --producer.config $D/admin.properties --property parse.key=true --property key.separator=:"
    scripts.run(f"console-producer --topic quick {old}", "a:1\nb:2\nc:3\n")
    read = "console-consumer --whitelist qui.k --group quick --from-beginning --max-messages 2"
    assert scripts.run(f"{read} --property print.key=true") == "a\t1\nb\t2\n"
    scripts.run("consumer-groups --reset-offsets --group quick --all-topics --to-latest")
    row = scripts.run("consumer-groups --describe --group quick").splitlines()[2]
    assert row.split() == ["quick", "quick", "0", "2", "3", "1", "-", "-", "-"]
    assert scripts.run("get-offsets --topic quick") == "quick:0:3\n"
    scripts.run("configs --alter --topic quick --add-config max.message.bytes=100")
    until("the limit", LIMIT_S, lambda: scripts.attempt("console-producer --topic quick", "x" * 200).code == 1)
    assert "\tProduce(0): " in scripts.run("broker-api-versions")


def test_an_unsupported_script_option_is_named_in_the_error(scripts: Scripts, binary: Path) -> None:
    for line, expected in (
        ("topics --list --zookeeper localhost:2181", "--bootstrap-server"),
        ("consumer-groups --delete --group quick --dry-run", "--dry-run"),
        ("console-producer --topic t --producer-property partitioner.class=X", "partitioner.class"),
        ("console-consumer --topic t --formatter my.Formatter", "my.Formatter"),
        ("storage format -c b", "cluster-id"),
        ("storage version-mapping", "version-mapping"),
        ("cluster unregister", "--id"),
        ("storage format -t a -c b --add-scram c", "ottla.scram.initial.users"),
    ):
        assert expected in scripts.run(line, code=1)
    for name in NAMES:
        assert Cli(binary).run(f"kafka-{name} --version").out.startswith("ottla ")


def test_acls_are_removed_only_after_a_yes_at_a_terminal(scripts: Scripts) -> None:
    scripts.run("acls --add --allow-principal User:asked --topic asked")
    assert "--force" in scripts.run("acls --remove --topic asked", "y\n", code=1)
    for answer in (b"n\n", b"y\n"):
        assert "User:asked" in scripts.run("acls --list --topic asked")
        ours, theirs = pty.openpty()
        with open(ours, "r+b", buffering=0) as terminal, open(theirs, "r+b", buffering=0) as end:
            terminal.write(answer)
            command = scripts.command("acls --remove --topic asked")
            subprocess.run(command, stdin=end, stdout=end, timeout=LIMIT_S, check=True)
    assert scripts.run("acls --list --topic asked") == ""


def test_an_invalid_offset_reset_changes_no_group(scripts: Scripts) -> None:
    scripts.run("console-producer --topic reset", "a\nb\nc\n")
    reset = "consumer-groups --reset-offsets --execute"
    scripts.run(f"{reset} --group first --topic reset --to-offset 1")
    error = scripts.run(f"{reset} --group first --group second --topic reset --shift-by 1", code=1)
    assert "no committed offset" in error
    # What --export prints for a group with line breaks in its name.
    (scripts.directory / "plan.csv").write_text('"other,reset,0,0\nfirst,reset,0,3\nother",reset,0,0\n')
    assert "No reset plan for group first" in scripts.run(f"{reset} --group first --from-file $D/plan.csv", code=1)
    assert scripts.run("consumer-groups --describe --group first").splitlines()[2].split()[3] == "1"


@pytest.mark.full
def test_a_consumer_whose_output_is_blocked_stops_on_a_signal(scripts: Scripts) -> None:
    scripts.run("console-producer --topic blocked", "x" * 500_000)
    with scripts.start("console-consumer --topic blocked --from-beginning") as consumer:
        assert consumer.stdout.read(1) == "x"
        consumer.terminate()
        assert consumer.wait(LIMIT_S) != 0


def test_kafka_storage_format_skips_directories_that_have_data_or_are_unusable(binary: Path, tmp_path: Path) -> None:
    scripts, file = link(binary, tmp_path), tmp_path / "server.properties"
    file.write_text(f"log.dirs={tmp_path}/new,{tmp_path}/used,{tmp_path}/failed\n")
    (tmp_path / "used/orders-0").mkdir(parents=True)
    (tmp_path / "used/orders-0/00000000000000000000.log").touch()
    (tmp_path / "failed").touch()
    assert "used is already formatted" in scripts.run(f"storage format -c {file} -t a", code=1)
    assert scripts.run(f"storage format -c {file} -t a -g") == f"Formatting metadata directory {tmp_path}/new.\n"
    assert not (tmp_path / "used/meta.properties").exists()


@pytest.mark.full
def test_the_console_consumer_commits_nothing_that_it_has_not_printed(scripts: Scripts) -> None:
    scripts.run("console-producer --topic unprinted", "abcd\ntoo long\nefgh\n")
    read = "console-consumer --topic unprinted --group unprinted --from-beginning --max-messages"
    with open("/dev/full", "w") as full:
        assert subprocess.run(scripts.command(f"{read} 3"), stdout=full, timeout=LIMIT_S).returncode == 1
    integers = "--value-deserializer org.apache.kafka.common.serialization.IntegerDeserializer"
    assert scripts.run(f"{read} 3 {integers}", code=1).startswith("1633837924\nProcessed a total of 1 messages")
    assert scripts.run(f"{read} 2") == "too long\nefgh\n"


@pytest.mark.full
def test_the_console_consumers_include_pattern_finds_a_new_topic_and_repeats_no_record(scripts: Scripts) -> None:
    line = "console-consumer --include 'late-.*' --from-beginning --max-messages 3 --timeout-ms 30000"
    with scripts.start(line) as consumer:
        for topic, value in (("late-a", "1\n"), ("late-b", "2\n"), ("late-a", "3\n")):
            scripts.run(f"console-producer --topic {topic}", value)
            assert consumer.stdout.readline() == value


@pytest.mark.full
def test_every_script_fails_if_no_broker_answers(binary: Path, tmp_path: Path) -> None:
    scripts = link(binary, tmp_path, f"127.0.0.1:{free_block(1)}")
    (tmp_path / "admin.properties").write_text("default.api.timeout.ms=300\nmax.block.ms=300\n")
    for line in (
        "topics --list", "console-producer --topic t", "console-consumer --topic t", "consumer-groups --list",
        "configs --describe --topic t", "acls --list", "get-offsets", "broker-api-versions", "cluster cluster-id",
    ):
        assert "Timed out waiting for a broker" in scripts.run(line, code=1)


@pytest.mark.full
def test_a_node_starts_with_its_formatted_cluster_id_while_a_script_waits_for_it(binary: Path, tmp_path: Path) -> None:
    port = free_block(3)
    scripts, file = link(binary, tmp_path, f"127.0.0.1:{port}"), tmp_path / "server.properties"
    # Without --standalone, node 2 would refuse to be the only voter.
    file.write_text(
        f"node.id=2\nprocess.roles=broker,controller\ncontroller.quorum.bootstrap.servers=127.0.0.1:{port + 1}\n"
        f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}\n"
        f"controller.listener.names=CONTROLLER\nhttp.listener=127.0.0.1:{port + 2}\n"
        f"log.dirs={tmp_path}/data/1,{tmp_path}/data/2\n"
    )
    cluster_id, format_it = scripts.run("storage random-uuid").strip(), f"storage format -c {file} -s -g -t"
    for _ in range(2):
        scripts.run(f"{format_it} {cluster_id}")
        with scripts.start("topics --create --topic waited --if-not-exists --partitions 2") as waiting:
            assert "Waiting for a broker" in waiting.stderr.readline()
            with spawned([binary, "server", "--config", file], tmp_path / "log"):
                assert waiting.wait(LIMIT_S) == 0, waiting.stdout.read()
                assert scripts.run("cluster cluster-id") == f"Cluster ID: {cluster_id}\n"
                until("the topic", LIMIT_S, lambda: scripts.run("topics --list") == "waited\n")
        assert cluster_id in scripts.run(f"{format_it} another", code=1)
    assert f"cluster.id={cluster_id}, directory.id=" in scripts.run(f"storage info -c {file}")


@pytest.mark.full
def test_reports_show_the_partitions_of_a_stopped_broker(cluster: Cluster, binary: Path, tmp_path: Path) -> None:
    scripts = link(binary, tmp_path, cluster.bootstrap)
    scripts.run("topics --create --topic two --replica-assignment 1:2,2:3 --config min.insync.replicas=2")
    scripts.run("topics --create --topic one --replica-assignment 3 --config min.insync.replicas=1")
    cluster.kill(3)  # As on Kafka 4.3, a partition without a leader has an empty ISR.
    for report, expected in (
        ("under-replicated", ["one 0", "two 1"]), ("unavailable", ["one 0"]), ("under-min-isr", ["one 0", "two 1"]),
        ("at-min-isr", ["two 0"]),
    ):
        def shown(report: str = report) -> list[str]:
            lines = scripts.attempt(f"topics --describe --{report}-partitions").out.splitlines()
            return [" ".join(line.split()[1:4:2]) for line in lines]

        until(report, LIMIT_S, lambda expected=expected: shown() == expected)
    assert scripts.run("get-offsets --topic two") == "two:0:0\ntwo:1:0\n"


@pytest.mark.full
def test_a_command_config_with_tls_and_scram_works(binary: Path, tmp_path: Path) -> None:
    port, log = free_block(11), tmp_path / "log"
    command = [binary, "dev", "--secure", "--brokers=1", f"--port={port}", f"--http-port={port + 1}"]
    with spawned([*command, f"--data-dir={tmp_path}/data"], log):
        until("the banner", LIMIT_S, lambda: "Ctrl-C" in log.read_text())
        scripts = link(binary, tmp_path, f"SASL_SSL://localhost:{port}")
        os.replace(tmp_path / "data/client.properties", tmp_path / "admin.properties")
        scripts.run("console-producer --topic secured", "a\n")
        assert scripts.run("console-consumer --topic secured --partition 0 --offset 0 --max-messages 1") == "a\n"
