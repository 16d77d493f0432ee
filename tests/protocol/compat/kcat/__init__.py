"""Helpers for Debian's kcat, which uses an older librdkafka than confluent-kafka does."""

import shutil
import subprocess

import pytest

from protocol.compat.cases import World


def _binary() -> str:
    """Returns the path of kcat, or skips the test if it is not installed."""
    found = shutil.which("kcat") or shutil.which("kafkacat")
    if found is None:
        pytest.skip("kcat is not installed (apt-get install kcat)")
    return found


def kcat(world: World, *arguments: str, stdin: str = "", fails: bool = False) -> str:
    """Runs kcat and returns its stdout. With `fails`, expects a non-zero exit code and returns stderr."""
    done = subprocess.run(
        [_binary(), "-b", world.bootstrap, *arguments], input=stdin, capture_output=True, text=True, timeout=60,
        check=False,
    )
    if (done.returncode != 0) != fails:
        raise AssertionError(f"kcat {arguments}: exit {done.returncode}\n{done.stderr}")
    return done.stderr if fails else done.stdout
