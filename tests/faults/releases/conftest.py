"""Fixtures of the tests on saved directories."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from faults.releases.archive import Archive, ReleaseCluster
from harness.plugins.failures import running

pytest.register_assert_rewrite("faults.releases.checks")


@pytest.fixture
def unpacked(request: pytest.FixtureRequest, binary: Path, archive: Archive) -> Iterator[ReleaseCluster]:
    """A cluster of this build on the directories of the test's `archive`, with no node started."""
    with running(archive.unpack(binary), request.session, start=False) as cluster:
        yield cluster
