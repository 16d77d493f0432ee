"""Runs Kafka's scripts through links to the `ottla` binary."""

import shlex
import subprocess
from dataclasses import dataclass
from pathlib import Path

from harness.cli import Cli, CommandResult

NAMES = (
    "topics", "console-producer", "console-consumer", "consumer-groups", "configs", "acls", "get-offsets",
    "broker-api-versions", "cluster", "storage",
)
LIMIT_S = 60


@dataclass(frozen=True)
class Scripts:
    """A directory with the links, and a cluster with a properties file for each user."""

    directory: Path
    bootstrap: str

    def command(self, line: str, user: str = "admin") -> list[str]:
        """Expands `topics --list` to a command. `$B` in a line replaces the default connection options."""
        name, *words = shlex.split(line.replace("$B", self.bootstrap).replace("$D", str(self.directory)))
        if name != "storage" and "$B" not in line and "--bootstrap-server" not in words:
            words += ["--bootstrap-server", self.bootstrap, "--command-config", f"{self.directory}/{user}.properties"]
        return [f"{self.directory}/kafka-{name}.sh", *words]

    def attempt(self, line: str, stdin: str = "", user: str = "admin") -> CommandResult:
        """Runs a line without checking its exit code."""
        script, *words = self.command(line, user)
        return Cli(Path(script), limit_s=LIMIT_S).attempt("", *words, stdin=stdin)

    def run(self, line: str, stdin: str = "", code: int = 0) -> str:
        """Checks the exit code. Returns standard output, followed by standard error if `code` is not 0."""
        done = self.attempt(line, stdin)
        assert done.code == code, done
        return done.all if code else done.out

    def start(self, line: str) -> subprocess.Popen[str]:
        """Starts a line in the background. The caller must stop it."""
        return subprocess.Popen(self.command(line), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def link(binary: Path, directory: Path, bootstrap: str = "") -> Scripts:
    """Creates the links, and an empty properties file."""
    for name in NAMES:
        (directory / f"kafka-{name}.sh").symlink_to(binary.resolve())
    (directory / "admin.properties").touch()
    return Scripts(directory, bootstrap)
