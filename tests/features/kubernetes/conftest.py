"""Installs the Kubernetes programs, or skips the tests with the reason."""

import pytest

from features.kubernetes.control_plane import programs
from harness.scenario import Skipped


def pytest_runtest_setup() -> None:
    # Not a fixture: those of an isolated test run without a network.
    try:
        programs()
    except Skipped as reason:
        pytest.skip(str(reason))
