"""The commands in docs/guide/kafka-tutorials.md work in the order in which the page lists them."""

import os
import re
import shlex
import subprocess
from pathlib import Path

from harness.cluster import Cluster

PAGE = Path(__file__).parents[3] / "docs/guide/kafka-tutorials.md"


def test_every_command_of_the_tutorial_page_succeeds(shared_cluster: Cluster, binary: Path) -> None:
    commands = re.findall(r"\| `ottla (.*)` \|", PAGE.read_text())
    assert commands
    for command in commands:
        result = subprocess.run(
            [binary, *shlex.split(command)], input="key:value\n", capture_output=True, text=True, timeout=60,
            env={**os.environ, "OTTLA_BOOTSTRAP": shared_cluster.bootstrap},
        )
        assert result.returncode == 0, f"ottla {command}: {result.stderr}"
