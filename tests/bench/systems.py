"""The systems that a benchmark compares: Ottla, Apache Kafka, and another Ottla binary as a baseline."""

import argparse
from collections.abc import Mapping
from pathlib import Path

from harness import target
from harness.kafka import KafkaNodes, kafka_home
from harness.local import LocalCluster
from harness.ottla import OttlaProcesses


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `selected` and `create` read."""
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--baseline", type=Path, help="also compare with this binary of Ottla")
    parser.add_argument("--systems", help="any of Kafka,baseline,Ottla (default: all that are available)")


def selected(arguments: argparse.Namespace) -> list[str]:
    """Returns the names of the systems to run, or exits if one is not available."""
    target.require_binary(arguments.binary)
    locations = {"Kafka": kafka_home(), "baseline": arguments.baseline, "Ottla": arguments.binary}
    available = [name for name, location in locations.items() if location]
    if not arguments.systems and "Kafka" not in available:
        print("!! SKIPPED the comparison with Apache Kafka: KAFKA_HOME is not set", flush=True)
    names = arguments.systems.split(",") if arguments.systems else available
    if missing := set(names) - set(available):
        raise SystemExit(f"not available: {', '.join(missing)}. Kafka needs KAFKA_HOME, and baseline needs --baseline")
    return names


def create(name: str, arguments: argparse.Namespace, settings: Mapping[str, str]) -> LocalCluster:
    """Returns three nodes of a selected system, not yet started."""
    if name == "Kafka":
        return KafkaNodes(kafka_home(), dict(settings), heap="1g")
    return OttlaProcesses(arguments.baseline if name == "baseline" else arguments.binary, extra=dict(settings))
