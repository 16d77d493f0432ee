"""Kafka's `kafka-log-compaction-tester.sh` finds the last value of every key, although its broker is killed."""

import re
from collections.abc import Callable

import pytest

from harness import topics
from harness.clients import librdkafka
from harness.clients.applications import Applications
from harness.cluster import Cluster

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.timeout(600)]

MESSAGES = 300_000


@pytest.fixture
def cluster(start_cluster: Callable[..., Cluster]) -> Cluster:
    """One node that compacts within a second. The tool creates its topics with one replica and default configs."""
    settings = {"log.cleaner.backoff.ms": "200", "log.cleaner.max.compaction.lag.ms": "1000"}
    return start_cluster(settings | {"offsets.topic.replication.factor": "1"}, brokers=1)


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_the_log_compaction_tester_passes(cluster: Cluster, apps: Applications, codec: str) -> None:
    apps.start_script(
        "tester", "kafka-log-compaction-tester.sh", "--bootstrap-server", cluster.bootstrap,
        "--messages", str(MESSAGES), "--duplicates", "10", "--percent-deletes", "10", "--compression-type", codec,
        "--sleep", "10",  # Seconds, although the tool's help says milliseconds.
    )
    admin = topics.admin(cluster.bootstrap)
    (topic,) = apps.until("the topic", lambda: [t for t in topics.describe_all(admin) or () if "log-cleaner" in t])
    apps.until("a third of the records", lambda: librdkafka.written(cluster.bootstrap, topic) > MESSAGES // 3)
    cluster.kill(1)
    cluster.restart(1)

    code, output = apps.join("tester"), apps.log("tester")
    print(output[-2000:])
    assert code == 0
    assert "Data verification is completed" in output
    # The tool also passes if nothing was compacted. Complete compaction leaves a tenth of the records.
    assert int(re.search(r"(\d+) rows of data consumed", output)[1]) < MESSAGES // 2
