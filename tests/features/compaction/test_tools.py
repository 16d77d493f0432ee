"""The command line on compacted logs: offset gaps, thinned and empty batches, and replicas that differ."""

import re
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from harness import topics
from harness.cli import Cli
from harness.compacted import EAGER, LIMIT_S, SETTINGS, Topic
from harness.ottla import OttlaProcesses


def test_tools_accept_compacted_logs_and_find_a_lost_value(
    start_cluster: Callable[..., OttlaProcesses], binary: Path
) -> None:
    cluster = start_cluster(SETTINGS)
    topic = Topic(cluster, EAGER)
    # Disable the cleaner on broker 3, so that its replica keeps every record.
    never = ConfigEntry("log.cleaner.backoff.ms", str(2**60), incremental_operation=AlterConfigOpType.SET)
    broker = ConfigResource(ResourceType.BROKER, "3", incremental_configs=[never])
    topic.admin.incremental_alter_configs([broker])[broker].result(LIMIT_S)
    topic.put([(b"kept", b"first")] + [(b"counter", b"%d" % n) for n in range(200)])
    topic.put([(b"deleted", b"x"), (b"deleted", None)])
    topic.wait_erased(b"deleted", 1, 2)
    assert any(b"deleted" in path.read_bytes() for path in topic.directory(3).glob("*.log"))

    consume = ("consume", topic.name, "--until-end")
    assert cluster.cli.run(*consume, "--offset", "50").out.split() == ["199"]
    assert cluster.cli.run(*consume, "--offset", "201").out == ""
    assert cluster.cli.run(*consume, "--from-beginning", "--group", "reader").out.split() == ["first", "199"]
    group = Consumer({**topic.client, "group.id": "reader"})
    assert group.committed([TopicPartition(topic.name, 0)], LIMIT_S)[0].offset == 203, "no lag remains"
    group.close()

    check = ("cluster", "debug-check", "--topic", topic.name)
    cluster.cli.run(*check, "--patience", "20s")
    cluster.cli.run("scrub --broker 1")
    topic.configure("cleanup.policy", "delete")
    check += ("--once-compacted", topic.name)
    cluster.cli.run(*check, "--patience", "20s")

    cluster.stop(2)
    Cli(binary).run("scrub", "--data-dir", topic.directory(2))
    segment = min(topic.directory(2).glob("*.log"))
    dumped = Cli(binary).run("dump-log --deep", *topic.directory(2).glob("*.log"), *topic.directory(2).glob("*index"))
    assert re.search(r"\b0 records.*crc ok", dumped.out), dumped

    # Remove the first batch and the index. The broker then cannot distinguish the resulting offset gap from compaction.
    data = segment.read_bytes()
    segment.write_bytes(data[12 + int.from_bytes(data[8:12]):])
    segment.with_suffix(".index").unlink()
    cluster.restart(2)
    topics.wait_in_sync(cluster, topic.name)
    assert "compaction-keeps-latest" in cluster.cli.run(*check, "--patience", "1s", code=1).out
