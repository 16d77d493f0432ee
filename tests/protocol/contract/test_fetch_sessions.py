"""Checks the errors of fetch sessions (KIP-227, KIP-516)."""

from pathlib import Path

import pytest

from harness import requests
from harness.authorized import AuthorizedNode
from harness.batches import batch_of
from harness.codec import errors
from harness.codes import Code
from harness.plugins.failures import running
from harness.waiting import until

pytestmark = [pytest.mark.targets("kafka"), pytest.mark.full]


def test_a_fetch_session_reports_errors_for_a_deleted_and_for_a_recreated_topic(
    request: pytest.FixtureRequest, target: str, binary: Path
) -> None:
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.ensure_topic("t")
        call = node.admin.call
        topic_id = call("Metadata", 12, Topics=[dict(Name="t")])["Topics"][0]["TopicId"]
        node.admin.succeed("Produce", 9, **requests.produce_batches("t", {0: batch_of([b"a"]).encode()}))
        fetch = requests.fetch("t", topic_id, SessionEpoch=0)
        first, second = (node.admin.succeed("Fetch", 13, **fetch)["SessionId"] for _ in range(2))
        node.admin.succeed("DeleteTopics", 5, TopicNames=["t"], TimeoutMs=10_000)
        until("the deletion", 10, lambda: errors(call("Fetch", 13, **fetch)) == {Code.UNKNOWN_TOPIC_ID})
        incremental = fetch | dict(SessionEpoch=1, Topics=[])
        assert errors(call("Fetch", 13, **incremental, SessionId=first)) == {Code.UNKNOWN_TOPIC_OR_PARTITION}
        node.ensure_topic("t")
        assert errors(call("Fetch", 13, **incremental, SessionId=second)) == {Code.INCONSISTENT_TOPIC_ID}
