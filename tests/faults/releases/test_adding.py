"""The program that saves a release's directories works with this build, which is the next release."""

from collections.abc import Callable
from pathlib import Path

import pytest

from faults.releases.archive import Archive
from faults.releases.checks import assert_opened_whole
from harness.disks import SmallDisk


@pytest.mark.full
@pytest.mark.root
@pytest.mark.isolated("mount")
def test_the_saved_directories_of_this_build_open_whole(
    binary: Path, workspace: Path, run_program: Callable[..., None]
) -> None:
    SmallDisk(workspace, "probe", 16, "ext4")  # Skips the test on a machine without loop devices.
    archive = Archive("next", "power-cut-single", workspace)
    options = ["--commit=HEAD", f"--binary={binary}", f"--case={archive.case}", f"--into={workspace}"]
    run_program("faults.releases", archive.release, *options)
    assert archive.expected["only in the journals"]
    with archive.unpack(binary) as cluster:
        assert_opened_whole(cluster, archive)
