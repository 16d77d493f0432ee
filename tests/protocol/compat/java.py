"""Compiles `java/*.java` against KAFKA_HOME and runs the Java tests in one shared JVM.

Kafka's command-line tools run in the same JVM, to pay its startup time only once. Each call reloads the tool's
classes, so no static state is shared between calls.
"""

import hashlib
import os
import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from protocol.compat.program import Program

SOURCES = Path(__file__).parent / "java"
_CHECK = re.compile(r'@Check(?:\(needs = "(\w+)"\))?\s+static void (\w+)\(')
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
    """The JVM process that runs Java checks and Kafka's tools."""

    def __init__(self, home: Path, bootstrap: str) -> None:
        self._home = home
        libs = f"{home}/libs/*"
        options = ["-Xmx384M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Djava.awt.headless=true"]
        options.append(f"-Dlog4j2.configurationFile={SOURCES}/log4j2.properties")
        super().__init__(["java", *options, "-cp", f"{compiled(home, SOURCES)}:{libs}", "compat.Main", bootstrap])

    def tool(self, name: str, *arguments: str, stdin: str = "", limit_s: float = 60) -> Output:
        """Runs the main class of `bin/NAME.sh`. A non-zero exit code is returned, not raised."""
        script = (self._home / "bin" / f"{name}.sh").read_text()
        found = _CLASS.search(script)
        if found is None:
            raise AssertionError(f"no main class found in {name}.sh")
        request = {"tool": found[1], "arguments": arguments, "stdin": stdin, "limit_s": limit_s}
        response = self.call(request, limit_s + 20)
        return Output(**response)


def checks(source: str) -> list[tuple[str, str]]:
    """Returns the method name and required API of every `@Check` in a Java source file."""
    return [(name, needs) for needs, name in _CHECK.findall((SOURCES / f"{source}.java").read_text())]


def compiled(home: Path, sources: Path) -> Path:
    """Compiles the Java sources if needed and returns the class directory, cached by sources and Kafka version."""
    files = sorted(sources.glob("*.java"))
    clients = sorted(path.name for path in (home / "libs").glob("kafka-clients-*"))
    key = hashlib.sha256(b"".join(path.read_bytes() for path in files) + repr(clients).encode()).hexdigest()[:16]
    cache = Path(os.environ.get("OTTLA_TESTS_CACHE", Path.home() / ".cache/ottla-tests"))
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
