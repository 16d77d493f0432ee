"""Ottla responds like Apache Kafka 4.4, except as allowed.md lists."""

from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import pytest

from harness.kafka import KafkaNodes
from protocol.differential import groups, shares, stories, transactions
from protocol.differential.search import Kind, beside, run, search, start_kafka

pytestmark = [pytest.mark.full, pytest.mark.kafka_4_4_home]

#: Other suites compare logins and changes of the quorum.
_NOT_SENT = {"SaslHandshake", "SaslAuthenticate", "AddRaftVoter", "RemoveRaftVoter"}


@pytest.fixture(scope="module")
def kafka() -> Iterator[KafkaNodes]:
    with start_kafka() as node:
        yield node


@pytest.mark.timeout(3600)
@pytest.mark.parametrize("count", [10_000, pytest.param(100_000, marks=pytest.mark.long)])
def test_every_difference_from_kafkas_responses_is_documented(kafka: KafkaNodes, binary: Path, count: int) -> None:
    with beside(kafka, binary) as systems:
        reports = list(islice(search(systems, count), 20))
    assert not reports, "\n\n".join(reports)
    versions = {
        (api, it) for api, all_versions in systems.versions.items() if api not in _NOT_SENT for it in all_versions
    }
    # Both advertise Produce 0 to 2, and neither serves them.
    assert versions - set(systems.sent) == {("Produce", 0), ("Produce", 1), ("Produce", 2)}


@pytest.mark.timeout(600)
def test_request_sequences_that_combine_features_get_kafkas_responses_across_a_restart(binary: Path) -> None:
    with start_kafka() as kafka, beside(kafka, binary) as systems:
        for seed in range(4):
            differences, history = run(systems, stories.story, seed, pause_s=0.05)
            assert not differences, "\n".join(history[-15:])
            assert history[-1].startswith("ListOffsets"), f"the story ended early: {history[-1]}"


@pytest.mark.parametrize(("kind", "planted", "api"), [
    (groups.classic, {"offset.metadata.max.bytes": "6000"}, "OffsetCommit"),
    (shares.deliveries, {"group.share.delivery.count.limit": "2"}, "Share"),
    (transactions.transactions, {"transaction.max.timeout.ms": "2000000000"}, "InitProducerId"),
])
def test_the_comparison_with_kafka_detects_an_injected_difference(
    kafka: KafkaNodes, binary: Path, kind: Kind, planted: dict, api: str
) -> None:
    with beside(kafka, binary, planted) as systems:
        assert api in next(search(systems, 3000, kinds=(kind,)), "").partition(" ")[0]
