"""Compiles and runs Java programs against KAFKA_HOME.

Kafka's command-line tools share one JVM, to pay its startup time only once. Each call reloads the tool's
classes, so no static state is shared between calls.
"""

import hashlib
import os
import re
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.clients.program import Program
from harness.kafka import QUICK_JVM, kafka_home
from harness.local import cache_directory

#: Options for a fast start, without the optimizing compiler.
QUICK = QUICK_JVM["KAFKA_JVM_PERFORMANCE_OPTS"].split()
_HOST = Path(__file__).with_name("jvm")
_CLASS = re.compile(r'run-class\.sh"?\s+(?:-\S+\s+)*([\w.]+)')


@dataclass(frozen=True)
class Output:
    """The exit code and output of one tool invocation."""

    exit: int
    out: str
    err: str
    #: Duration of the call, excluding JVM startup.
    seconds: float

    @property
    def all(self) -> str:
        """The concatenation of stdout and stderr."""
        return self.out + self.err


class Jvm(Program):
    """Runs Kafka's tools. A `main` class from `sources`, followed by its arguments, can add checks."""

    def __init__(self, home: Path, sources: Sequence[Path] = (), main: Sequence[str] = ("harness.Host",)) -> None:
        self._home = home
        options = ["-Xmx384M", "-Djava.awt.headless=true", f"-Dlog4j2.configurationFile={_HOST}/log4j2.properties"]
        super().__init__(["java", *QUICK, *options, "-cp", f"{compiled(home, _HOST, *sources)}:{home}/libs/*", *main])

    def tool(self, name: str, *arguments: str, stdin: str = "", limit_s: float = 60) -> Output:
        """Runs the main class of `bin/NAME.sh`. A non-zero exit code is returned, not raised."""
        script = (self._home / "bin" / f"{name}.sh").read_text()
        found = _CLASS.search(script)
        if found is None:
            raise AssertionError(f"no main class found in {name}.sh")
        request = {"tool": found[1], "arguments": arguments, "stdin": stdin, "limit_s": limit_s}
        response = self.call(request, limit_s + 20)
        return Output(**response)


def command(main: str | Path, sources: Path | None = None, options: Sequence[str] = ()) -> list[str]:
    """Returns the command that runs a source file, or a class of the directory `sources`, with Kafka's libraries."""
    home = kafka_home()
    classes = f"{compiled(home, sources)}:" if sources else ""
    return ["java", *QUICK, *options, "-cp", f"{classes}{home}/libs/*", str(main)]


def compiled(home: Path, *sources: Path) -> Path:
    """Compiles the Java sources if needed and returns the class directory, cached by sources and Kafka version."""
    files = sorted(file for directory in sources for file in directory.glob("*.java"))
    clients = sorted(path.name for path in (home / "libs").glob("kafka-clients-*"))
    key = hashlib.sha256(b"".join(path.read_bytes() for path in files) + repr(clients).encode()).hexdigest()[:16]
    cache = cache_directory()
    classes = cache / f"java-{key}"
    if not classes.is_dir():
        unfinished = cache / f"java-{key}-{os.getpid()}"
        command = ["javac", "-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-nowarn"]
        command += ["-cp", f"{home}/libs/*", "-d", str(unfinished), *map(str, files)]
        try:
            subprocess.run(command, check=True, capture_output=True, text=True)
        except subprocess.CalledProcessError as error:
            raise AssertionError(f"javac:\n{error.stderr}") from error
        try:
            unfinished.rename(classes)
        except OSError:  # A concurrent run already created the directory.
            shutil.rmtree(unfinished, ignore_errors=True)
    return classes
