"""Checks the feature levels and the newest API versions of Kafka 4.3."""

from pathlib import Path

import pytest

from features.security.access.authorized import AuthorizedNode
from harness.plugins.failures import running

pytestmark = [pytest.mark.targets("kafka"), pytest.mark.full]

UNSUPPORTED_VERSION, EARLIEST_PENDING_UPLOAD = 35, -6


def test_a_new_cluster_is_at_kafka_4_3(request: pytest.FixtureRequest, target: str, binary: Path) -> None:
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.ensure_topic("t")
        response = node.admin.succeed("ApiVersions", 4, ClientSoftwareName="a", ClientSoftwareVersion="1")
        for name, level in dict(metadata=30, transaction=2, group=1, share=1, streams=1).items():
            feature = dict(Name=f"{name}.version", MaxVersionLevel=level, MinVersionLevel=level)
            assert feature in response["FinalizedFeatures"]

        topics = [dict(Name="t", Partitions=[dict(Timestamp=EARLIEST_PENDING_UPLOAD)])]
        for version, code in ((10, UNSUPPORTED_VERSION), (11, 0)):
            (row,) = node.admin.call("ListOffsets", version, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"]
            assert (row["ErrorCode"], row["Offset"]) == (code, -1)

        assert [row["IsCordoned"] for row in node.admin.succeed("DescribeLogDirs", 5)["Results"]] == [False]
