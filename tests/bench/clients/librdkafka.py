"""Compiles and runs `rdkafka.c`, a librdkafka load generator without the overhead of a language binding."""

import json
import shutil
import struct
import subprocess
from collections.abc import Mapping
from pathlib import Path

from bench.run import Run
from bench.usage import ClientResult
from harness.scenario import Skipped

_SOURCE = Path(__file__).with_name("rdkafka.c")
_RECORD_BYTES = 1024
_LIMIT_S = 600


def produce(run: Run, topic: str, records: int, config: Mapping[str, object] | None = None) -> ClientResult:
    """Produces records of 1 KiB, unthrottled. `config` holds librdkafka settings."""
    settings = [f"{key}={value}" for key, value in (config or {}).items()]
    return _call(run, "produce", topic, records, _RECORD_BYTES, *settings)


def consume(run: Run, topic: str, records: int) -> ClientResult:
    """Consumes records of 1 KiB from the start of the topic."""
    return _call(run, "consume", topic, records, _RECORD_BYTES)


def replay(run: Run, topic: str, records: int, values: list[bytes]) -> ClientResult:
    """Produces `records` records, cycling through `values`."""
    data = b"".join(struct.pack("I", len(value)) + value for value in values)
    return _call(run, "replay", topic, records, len(data), stdin=data)


def _call(run: Run, action: str, *arguments: object, stdin: bytes = b"") -> ClientResult:
    command = [_compiled(run.directory), action, run.cluster.bootstrap, *map(str, arguments)]
    report = json.loads(subprocess.check_output(command, input=stdin, timeout=_LIMIT_S))
    return ClientResult(report["records"], report["records"] / report["seconds"], report["p50_ms"], report["p99_ms"])


def _compiled(workspace: Path) -> Path:
    """Compiles the load generator if necessary and returns its path."""
    compiler = shutil.which("cc") or shutil.which("gcc")
    program = workspace / "rdkafka"
    if not program.exists():
        if compiler is None or not Path("/usr/include/librdkafka/rdkafka.h").exists():
            raise Skipped("no C compiler or no librdkafka: apt-get install build-essential librdkafka-dev")
        subprocess.run([compiler, "-O2", "-o", str(program), str(_SOURCE), "-lrdkafka"], check=True)
    return program
