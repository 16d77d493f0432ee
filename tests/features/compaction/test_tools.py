"""The command line on compacted logs: offset gaps, thinned and empty batches, and replicas that differ."""

import re
import subprocess
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

from features.compaction.topic import EAGER, LIMIT_S, SETTINGS, Topic
from harness import topics
from harness.ottla import OttlaProcesses


def test_tools_accept_compacted_logs_and_find_a_lost_value(
    start_cluster: Callable[..., OttlaProcesses], binary: Path
) -> None:
    def ottla(*words: str | Path, code: int = 0) -> str:
        done = subprocess.run([binary, *words], capture_output=True, text=True, timeout=LIMIT_S, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout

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

    consume = ("consume", topic.name, "-b", cluster.bootstrap, "--until-end")
    assert ottla(*consume, "--offset", "50").split() == ["199"]
    assert ottla(*consume, "--offset", "201") == ""
    assert ottla(*consume, "--from-beginning", "--group", "reader").split() == ["first", "199"]
    group = Consumer({**topic.client, "group.id": "reader"})
    assert group.committed([TopicPartition(topic.name, 0)], LIMIT_S)[0].offset == 203, "no lag remains"
    group.close()

    check = ("cluster", "debug-check", "-b", cluster.bootstrap, "--topic", topic.name)
    ottla(*check, "--patience", "20s")
    ottla("scrub", "-b", cluster.bootstrap, "--broker", "1")
    topic.configure("cleanup.policy", "delete")
    check += ("--once-compacted", topic.name)
    ottla(*check, "--patience", "20s")

    cluster.stop(2)
    ottla("scrub", "--data-dir", topic.directory(2))
    segment = min(topic.directory(2).glob("*.log"))
    dumped = ottla("dump-log", "--deep", *topic.directory(2).glob("*.log"), *topic.directory(2).glob("*index"))
    assert re.search(r"\b0 records.*crc ok", dumped), dumped

    # Remove the first batch. The broker cannot distinguish the resulting offset gap from compaction.
    data = segment.read_bytes()
    segment.write_bytes(data[12 + int.from_bytes(data[8:12]):])
    cluster.restart(2)
    topics.wait_in_sync(cluster, topic.name)
    assert "L-2" in ottla(*check, "--patience", "1s", code=1)
