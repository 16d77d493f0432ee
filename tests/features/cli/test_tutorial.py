"""The commands in docs/guide/from-kafka.md work in the order in which the page lists them."""

import re
import shlex
from pathlib import Path

from harness.cli import Cli

PAGE = Path(__file__).parents[3] / "docs/guide/from-kafka.md"


def test_every_command_of_the_tutorial_page_succeeds(cli: Cli) -> None:
    commands = re.findall(r"\| `ottla (.*)` \|", PAGE.read_text())
    assert commands
    for command in commands:
        cli.run(*shlex.split(command), stdin="key:value\n")
