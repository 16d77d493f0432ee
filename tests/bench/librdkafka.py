"""Compiles and runs `rdkafka.c`, a librdkafka load generator without the overhead of a language binding."""

import json
import shutil
import struct
import subprocess
from pathlib import Path

from bench.measured import ClientResult
from harness.scenario import Skipped

_SOURCE = Path(__file__).with_name("rdkafka.c")
_LIMIT_S = 600


def compiled(workspace: Path) -> Path:
    """Compiles the load generator if necessary and returns its path."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    program = workspace / "rdkafka"
    if not program.exists():
        if compiler is None or not Path("/usr/include/librdkafka/rdkafka.h").exists():
            raise Skipped("no C compiler or no librdkafka: apt-get install build-essential librdkafka-dev")
        subprocess.run([compiler, "-O2", "-o", str(program), str(_SOURCE), "-lrdkafka"], check=True)
    return program


def run(
    program: Path, action: str, bootstrap: str, topic: str, records: int, size: int, **config: object
) -> ClientResult:
    """Runs the "produce" or "consume" `action`. `config` holds librdkafka settings, with underscores for dots."""
    settings = [f"{key.replace('_', '.')}={value}" for key, value in config.items()]
    command = [str(program), action, bootstrap, topic, str(records), str(size), *settings]
    return _measure(command, b"")


def replay(program: Path, bootstrap: str, topic: str, records: int, values: list[bytes]) -> ClientResult:
    """Produces `records` records, cycling through `values`."""
    data = b"".join(struct.pack("I", len(value)) + value for value in values)
    return _measure([str(program), "replay", bootstrap, topic, str(records), str(len(data))], data)


def _measure(command: list[str], stdin: bytes) -> ClientResult:
    report = json.loads(subprocess.run(command, check=True, capture_output=True, input=stdin, timeout=_LIMIT_S).stdout)
    return ClientResult(report["records"], report["records"] / report["seconds"], report["p50_ms"], report["p99_ms"])
