"""Detects the installed client versions."""

import re
import shutil
import subprocess
import sys
from importlib import metadata
from pathlib import Path

import confluent_kafka


def of_clients(kafka_home: Path | None) -> list[tuple[str, str]]:
    """Returns (client, version) rows for the compatibility page."""
    newer = next((Path(sys.prefix) / "kafka-python-3").glob("kafka_python-*.dist-info"), None)
    found = [
        ("confluent-kafka", f"{metadata.version('confluent-kafka')} (librdkafka {confluent_kafka.libversion()[0]})"),
        ("kafka-python 2.x", metadata.version("kafka-python")),
        ("kafka-python 3.x", newer.name.split("-")[1].removesuffix(".dist") if newer else "missing"),
        ("aiokafka", metadata.version("aiokafka")),
        ("kcat", _kcat()),
    ]
    jars = list((kafka_home / "libs").glob("kafka-clients-*.jar")) if kafka_home else []
    version = jars[0].stem.removeprefix("kafka-clients-") if jars else "missing"
    return [*found, ("Java clients, command-line tools, Apache Kafka", version)]


def _kcat() -> str:
    command = shutil.which("kcat") or shutil.which("kafkacat")
    if command is None:
        return "missing"
    printed = subprocess.run([command, "-V"], capture_output=True, text=True, check=False).stdout
    found = re.search(r"Version (\S+) .*librdkafka (\S+)", printed)
    return f"{found[1]} (librdkafka {found[2]})" if found else "unknown"
