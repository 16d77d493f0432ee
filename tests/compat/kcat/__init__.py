"""kcat, as Debian ships it: an older librdkafka than the one in confluent-kafka."""

import shutil
import subprocess

import pytest

from compat.cases import World


def _binary() -> str:
    """Where it is."""
    found = shutil.which("kcat") or shutil.which("kafkacat")
    if found is None:
        pytest.skip("kcat is not installed (apt-get install kcat)")
    return found


def kcat(world: World, *arguments: str, stdin: str = "", fails: bool = False) -> str:
    """Runs it; its output, or where it is to fail what it printed as error."""
    done = subprocess.run(
        [_binary(), "-b", world.bootstrap, *arguments], input=stdin, capture_output=True, text=True, timeout=60,
        check=False,
    )
    if (done.returncode != 0) != fails:
        raise AssertionError(f"kcat {arguments}: exit {done.returncode}\n{done.stderr}")
    return done.stderr if fails else done.stdout
