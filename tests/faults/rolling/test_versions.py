"""Rolls a cluster from the previous release to this build, back, and forward again, and then finalizes the upgrade.

Meanwhile a producer writes a topic, and a job copies it in transactions. Neither may see an error (guarantee
`rollback-until-finalized`).

An older release cannot run beside this build. The other tests stop its nodes first; so do those of `faults/releases`.
"""

import signal
import sys
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, TopicPartition

from faults.rolling.test_rolling import FAULT, TOPIC, restart_node
from harness import raw, recorded, tagged, topics
from harness.batches import batch_of
from harness.cli import Cli
from harness.console import Console
from harness.disks import SmallDisk
from harness.history import History, require_verifier
from harness.levels import FINALIZED, SUPPORTED, gauge
from harness.load import SteadyLoad, number_in
from harness.logread import LogReader, read_to_eof
from harness.ottla import Launch, OttlaProcesses
from harness.process import Process
from harness.recorded import OutputRead
from harness.refusals import assert_refused, snapshot
from harness.releases import release_binary
from harness.waiting import until

# The first run compiles the release.
pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.timeout(3 * 3600)]

OUTPUT = "copied"
PARTITIONS = 6


def test_clients_see_no_error_during_an_upgrade_a_rollback_and_a_finalization(
    binary: Path, console: Console, workspace: Path
) -> None:
    require_verifier()
    old = release_binary(binary)
    history, job_history = History(workspace / "versions.jsonl"), workspace / "job.jsonl"
    kinds = {OUTPUT: {"transactional": True}}
    history.begin("versions", [FAULT], recorded.OUTAGE_EVENTS, kinds, copies={OUTPUT: TOPIC})
    with OttlaProcesses(old) as cluster, history, ExitStack() as stack:
        for topic in (TOPIC, OUTPUT):
            topics.create(cluster.bootstrap, topic, PARTITIONS)
        load = stack.enter_context(SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, 40, history=history))
        command = [sys.executable, "-m", "faults.chaos.copier", cluster.bootstrap, TOPIC, OUTPUT, "job", job_history]
        job = Process.spawn([*command, "strict"], workspace / "job.log")
        stack.callback(lambda: job.alive and job.signal(signal.SIGKILL))
        copied = _committed_count(stack, cluster)

        def catch_up() -> None:
            produced = load.acks.acked
            until("the job catches up", 60, lambda: not job.alive or copied() >= max(produced, 1), poll_s=0.2)
            assert job.alive, (workspace / "job.log").read_text()
            assert not load.acks.errors

        def roll(name: str, program: Path) -> None:
            for node in cluster.node_ids:
                catch_up()
                cluster.launch[node] = Launch(binary=program)
                restart_node(cluster, node, history)
                console.step(f"node {node} runs {name}")

        cli = Cli(binary, cluster.bootstrap)
        first_level = gauge(cluster, 1, FINALIZED)
        roll("this build", binary)
        roll("the release", old)
        level = gauge(cluster, 1, FINALIZED)
        assert level == first_level
        assert "cannot be raised" in cli.run(f"cluster upgrade --to {level + 1}", code=1).err
        roll("this build", binary)
        console.step(cli.run("cluster upgrade").out.strip())
        level = gauge(cluster, 1, SUPPORTED)
        until("the new level", 30, lambda: all(gauge(cluster, node, FINALIZED) == level for node in cluster.node_ids))
        roll("this build at the new level", binary)

        load.finish()
        catch_up()
        assert load.acks.acked == len(load.acks)
        job.signal(signal.SIGKILL)
        job.wait(30)
        read_to_eof(cluster.bootstrap, TOPIC, PARTITIONS, recorded.FinalRead(history, TOPIC, number_in))
        read_to_eof(cluster.bootstrap, OUTPUT, PARTITIONS, OutputRead(history, OUTPUT, int))
        cluster.stop(1)
        cluster.launch[1] = Launch(binary=old)
        assert_refused(cluster, 1, f"ottla.version {level} is finalized")
    lines = job_history.read_bytes()
    with history.path.open("ab") as whole:
        whole.write(lines[: lines.rfind(b"\n") + 1])
    console.step(f"{len(load.acks):,} records, {lines.count(b'begin-transaction'):,} transactions")
    assert not recorded.violations(history)


@pytest.mark.parametrize("release", ["0.2.0", "0.4.0"])
def test_new_controllers_fence_the_brokers_of_an_older_release(binary: Path, release: str) -> None:
    """Brokers that were left running exit, and lose nothing that they have acknowledged."""
    with OttlaProcesses(release_binary(binary, release), controllers=1) as cluster:
        topics.create(cluster.bootstrap, TOPIC, 2)
        written = tagged.write(cluster, TOPIC, "before")
        cluster.stop(101)
        cluster.launch = dict.fromkeys(cluster.node_ids, Launch(binary=binary))
        cluster.restart(101)
        level = gauge(cluster, 101, SUPPORTED)
        until("the newest level", 30, lambda: gauge(cluster, 101, FINALIZED) == level)
        for broker in cluster.broker_ids:
            assert cluster.wait_for_exit(broker, 60) not in (0, None)
            assert f"ottla.version {level:.0f} is finalized" in cluster.log(broker)
        cluster.restart(*cluster.broker_ids)
        Cli(binary, cluster.bootstrap).run("cluster health --wait 1m")
        written |= tagged.write(cluster, TOPIC, "after")
        assert tagged.read(cluster, TOPIC) == written


def test_new_brokers_wait_for_a_controller_of_an_older_release(binary: Path) -> None:
    with OttlaProcesses(release_binary(binary, "0.4.0"), controllers=1) as cluster:
        topics.create(cluster.bootstrap, TOPIC, 2)
        written = tagged.write(cluster, TOPIC, "before")
        cluster.kill(*cluster.broker_ids)
        before = [snapshot(cluster.data_dir(node)) for node in cluster.broker_ids]
        cluster.launch = dict.fromkeys(cluster.node_ids, Launch(binary=binary))
        for node in cluster.broker_ids:
            cluster.log_path(node).unlink()
            cluster.start_node(node)
        for node in cluster.broker_ids:
            cluster.wait_logged(node, "waits until every controller runs this version", 30)
            assert f":{cluster.nodes[101].controller_port}" in cluster.log(node)
            assert not cluster.is_serving(node)
        assert [snapshot(cluster.data_dir(node)) for node in cluster.broker_ids] == before
        cluster.roll(101)
        for node in cluster.broker_ids:
            cluster.wait_ready(node)
        Cli(binary, cluster.bootstrap).run("cluster health --wait 1m")
        assert tagged.read(cluster, TOPIC) == written


def test_an_idle_log_gets_a_segment_list_after_the_migration(binary: Path) -> None:
    """Without the list, the start after a crash would read the whole log."""
    prompt = {"log.retention.check.interval.ms": "1000"}
    with OttlaProcesses(release_binary(binary, "0.4.0"), brokers=1, extra=prompt) as cluster:
        topics.create(cluster.bootstrap, TOPIC, 1, replicas=1)
        written = tagged.write(cluster, TOPIC, "before")
        cluster.stop(1)
        cluster.launch[1] = Launch(binary=binary)
        cluster.restart(1)
        until("the segment list", 30, (cluster.data_dir(1) / f"{TOPIC}-0" / "ottla-segments").exists)
        cluster.kill(1)
        cluster.restart(1)
        assert tagged.read(cluster, TOPIC) == written


@pytest.mark.root
@pytest.mark.isolated("mount")
@pytest.mark.parametrize("end", ["kill", "power loss"])
def test_this_build_replays_the_journal_of_a_crashed_node_of_the_release(
    binary: Path, workspace: Path, end: str
) -> None:
    disk = SmallDisk(workspace, "disk", 400, "ext4")
    old = release_binary(binary, "0.4.0")
    with OttlaProcesses(old, brokers=1, extra={"log.dirs": str(disk.path / "logs")}) as cluster:
        topics.create(cluster.bootstrap, TOPIC, 1, replicas=1)
        values: list[bytes] = []

        def crashes_with_records_only_in_the_journal() -> bool:
            if not cluster.is_running(1):
                cluster.restart(1)
            topics.wait_in_sync(cluster, TOPIC)
            for offset in range(len(values), len(values) + 300):
                values.append(b"%09d" % offset)
                assert raw.produce(cluster.address(1), TOPIC, {0: batch_of(values[-1:]).encode()}) == {0: (0, offset)}
            cluster.kill(1)
            if end == "power loss":
                disk.lose_unwritten()
            (segment,) = cluster.data_dir(1).glob(f"{TOPIC}-0/*.log")
            return values[-1] not in segment.read_bytes()

        until("records that only the journal has", 120, crashes_with_records_only_in_the_journal)
        old_journal = list(cluster.data_dir(1).rglob("*journal.*"))
        cluster.launch[1] = Launch(binary=binary)
        cluster.restart(1)
        Cli(binary, cluster.bootstrap).run("cluster health --wait 1m")
        assert [record.value for record in LogReader(cluster.bootstrap, TOPIC)] == values
        assert old_journal and not [path for path in old_journal if path.exists()]


def _committed_count(stack: ExitStack, cluster: OttlaProcesses) -> Callable[[], int]:
    """Returns a function that tells how many input records the job has committed."""
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": OUTPUT, "log_level": 2, **topics.CLIENT}
    consumer = stack.enter_context(closing(Consumer(settings)))
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    return lambda: sum(max(each.offset, 0) for each in consumer.committed(partitions, 30))
