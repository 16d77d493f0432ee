"""Version 0.1.0 has no levels. This build refuses its directories, and copies a running cluster with a mirror."""

import time
from pathlib import Path

import pytest

from faults.releases import state
from faults.releases.archive import Archive, ReleaseCluster, archives
from faults.releases.workload import OPEN_GROUP, ORDERS, PAYMENTS, Workload
from harness.bucket.mirror import Mirror
from harness.bucket.rig import Site
from harness.bucket.topic import Topic
from harness.plugins.failures import running
from harness.protocol.partition import GroupOffset
from harness.protocol.producer import Producer
from harness.protocol.versions import V2
from harness.refusals import assert_refused
from harness.releases import release_binary


@pytest.mark.parametrize("archive", [archive for archive in archives() if not archive.level], ids=str)
def test_the_directories_are_refused_with_the_advice_to_mirror(unpacked: ReleaseCluster, archive: Archive) -> None:
    for node in unpacked.node_ids:
        assert_refused(unpacked, node, "ottla mirror")


@pytest.mark.full
@pytest.mark.timeout(3 * 3600)  # The first run compiles the release.
def test_a_mirror_copies_a_running_cluster_and_is_promoted(request: pytest.FixtureRequest, binary: Path) -> None:
    old = ReleaseCluster(release_binary(binary, "0.1.0"), 3)
    with running(old, request.session), running(ReleaseCluster(binary, 3), request.session) as new:
        source, here = Site(old), Site(new)
        workload = Workload(source, int(time.time() * 1000))
        workload.write(has_bucket=False)
        mirror = Mirror(source, here, options="--all-access").wait()
        workload.write_last_records(10)
        expected = state.observe(source)
        workload.check(expected)
        mirror.promote()

        found = state.observe(here)
        workload.check(found)
        for part in ("acls", "quotas", "schemas"):
            assert found[part] == expected[part]
        for name, group in expected["groups"].items():
            assert found["groups"][name]["offsets"] == group["offsets"]
        assert found["transactions"].keys() == expected["transactions"].keys()

        payments = Topic(here, topic=PAYMENTS)
        before, offset = payments.read(), GroupOffset(Topic(here, topic=ORDERS), OPEN_GROUP)
        producer = Producer(here, V2, "second-protocol").start()
        producer.send(payments, "new")
        producer.send_offset(offset, 5)
        producer.commit()
        payments.wait_stable()
        assert (payments.read(), offset.stable()) == ([*before, "new"], 5)
        new.cli.run("cluster health --wait 1m")
