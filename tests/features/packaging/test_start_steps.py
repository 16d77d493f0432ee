"""What the image's stand-in for cp-kafka's `run` does if an edited step fails. Needs no container."""

import os
import subprocess
from pathlib import Path

import pytest

from harness.containers import DEPLOY


@pytest.mark.parametrize(("step", "edit", "starts"), [
    ("configure", "", True),
    ("configure", "cat missing >>kafka.properties", False),
    ("configure", "cat missing >>kafka.properties\necho done", False),
    ("configure", "kafka-storage format", True),
    ("ensure", "kafka-storage format", True),
])
def test_the_node_starts_only_with_its_whole_configuration(tmp_path: Path, step: str, edit: str, starts: bool) -> None:
    scripts = {name: (DEPLOY / "image" / name).read_text() for name in ("run", "configure")}
    scripts |= {"ensure": "#!/bin/sh\n", "launch": "#!/bin/sh\necho started\n", "kafka-storage": "#!/bin/sh\nexit 1\n"}
    scripts[step] += f"{edit}\n"
    for name, text in scripts.items():
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = subprocess.run(
        [tmp_path / "run"], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )
    assert (done.returncode == 0, "started" in done.stdout) == (starts, starts), done.stderr
