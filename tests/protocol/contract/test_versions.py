"""Checks the newest API versions of Kafka 4.3, and the feature levels of 4.4."""

from pathlib import Path

import pytest

from harness.authorized import AuthorizedNode
from harness.plugins.failures import running

pytestmark = [pytest.mark.targets("kafka"), pytest.mark.full]

UNSUPPORTED_VERSION, EARLIEST_PENDING_UPLOAD = 35, -6


def test_a_new_cluster_has_the_newest_feature_levels(request: pytest.FixtureRequest, target: str, binary: Path) -> None:
    with running(AuthorizedNode(target, binary), request.session) as node:
        node.ensure_topic("t")
        response = node.admin.succeed("ApiVersions", 4, ClientSoftwareName="a", ClientSoftwareVersion="1")
        newest = dict(metadata=30, share=1) if node.is_kafka else dict(metadata=33, share=2)
        for name, level in dict(transaction=2, group=1, streams=1, **newest).items():
            feature = dict(Name=f"{name}.version", MaxVersionLevel=level, MinVersionLevel=level)
            assert feature in response["FinalizedFeatures"]

        topics = [dict(Name="t", Partitions=[dict(Timestamp=EARLIEST_PENDING_UPLOAD)])]
        for version, code in ((10, UNSUPPORTED_VERSION), (11, 0)):
            (row,) = node.admin.call("ListOffsets", version, ReplicaId=-1, Topics=topics)["Topics"][0]["Partitions"]
            assert (row["ErrorCode"], row["Offset"]) == (code, -1)

        assert [row["IsCordoned"] for row in node.admin.succeed("DescribeLogDirs", 5)["Results"]] == [False]
