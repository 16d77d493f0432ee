"""A group member that runs Kafka's Java consumer (`JavaMember.java`) in its own JVM."""

import os
import subprocess
import threading
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from harness.clients import java
from harness.groups.events import Event, Kind, Writer
from harness.kafka import kafka_home


def classes() -> Path:
    """Compiles the member if needed, and returns its class directory."""
    return java.compiled(kafka_home(), Path(__file__).parent)


def consume(topic: str, config: Mapping[str, Any], writer: Writer, stop: threading.Event) -> None:
    """Runs one member until `stop` is set."""
    program = java.command("JavaMember", Path(__file__).parent, ["-Xmx128M"])
    command = [*program, topic, *(f"{k}={v}" for k, v in config.items())]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as jvm:
        threading.Thread(target=lambda: stop.wait() and jvm.stdin.close(), daemon=True).start()
        for line in jvm.stdout:
            nanos, kind, *numbers = line.split()
            writer.write(Event(int(nanos) / 1e9, Kind[kind], *map(int, numbers)))
    if jvm.returncode:
        os._exit(1)  # The group reports a host that failed.
