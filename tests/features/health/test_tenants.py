"""What a tenant does with its own topics does not distort the health checks that an administrator sees."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from harness import requests
from harness.codec import Client
from harness.ottla import OttlaProcesses

pytestmark = pytest.mark.full


def test_health_checks_understand_min_insync_replicas_with_leading_whitespace(cluster: OttlaProcesses) -> None:
    cli = cluster.cli.with_limit(40)
    cli.run("topic create padded -p", 1, "-r", 3)
    with Client(cluster.address(1)) as client:
        client.succeed("IncrementalAlterConfigs", 1, **requests.set_config(2, "padded", "min.insync.replicas", " 3"))
    cli.run("cluster health --wait 60s")
    assert "would be below min ISR" in cli.attempt("cluster health --safe-to-stop", 3).out
    cluster.stop(3)
    assert "padded" in cli.run("topic list --under-min-isr").out


def test_deleting_topics_during_a_health_check_causes_no_error(cluster: OttlaProcesses) -> None:
    cli = cluster.cli.with_limit(40)
    done = Event()
    cli.run("cluster health --wait 60s")

    def create_and_delete(prefix: str) -> None:
        with Client(cluster.address(1)) as client:
            for number in itertools.takewhile(lambda _: not done.is_set(), itertools.count()):
                client.succeed("CreateTopics", 7, **requests.create_topic(f"{prefix}{number}", 1, 3))
                client.succeed("DeleteTopics", 4, TopicNames=[f"{prefix}{number}"], TimeoutMs=10_000)

    with ThreadPoolExecutor() as pool:
        tenants = pool.map(create_and_delete, "abc")
        try:
            for _ in range(25):
                assert "DESCRIBE_CONFIGS" not in cli.attempt("cluster health --safe-to-stop", 3).out
                assert "UNKNOWN_TOPIC" not in cli.attempt("topic list --under-min-isr").err
        finally:
            done.set()
        list(tenants)
