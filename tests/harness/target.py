"""The `--target` option, which selects the kind of cluster under test."""

import argparse
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from harness import containers
from harness.cluster import Cluster
from harness.kafka import KafkaNodes, kafka_home
from harness.ottla import OttlaProcesses


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Adds `--target` and `--binary`."""
    parser.add_argument(
        "--target", choices=("processes", "compose", "kafka"), default="processes",
        help="ottla server processes (default), docker compose, or the Apache Kafka of KAFKA_HOME",
    )
    parser.add_argument(
        "--binary", type=Path, default=default_binary(), help="the ottla binary (default: %(default)s)"
    )


def default_binary() -> Path:
    """Returns OTTLA_BINARY, or else the path of the release build."""
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path.home() / ".cache/ottla-target"))
    return Path(os.environ.get("OTTLA_BINARY", target / "release/ottla"))


def make(arguments: argparse.Namespace, extra: Mapping[str, str] | None = None, brokers: int = 3) -> Cluster:
    """Creates, without starting it, the cluster that the command-line arguments select.

    `extra` holds additional server properties. `brokers` applies only to the `processes` target.
    """
    return create(arguments.target, arguments.binary, extra, brokers=brokers)


def create(target: str, binary: Path, extra: Mapping[str, str] | None = None, **layout: Any) -> Cluster:
    """Creates a cluster without starting it. `layout` is passed to `OttlaProcesses` and ignored by other targets."""
    match target:
        case "kafka":
            home = kafka_home()
            if home is None:
                sys.exit("--target kafka: KAFKA_HOME is not set")
            return KafkaNodes(home, extra)
        case "compose":
            require_binary(binary)
            missing = containers.engine_missing()
            if missing:
                sys.exit(f"--target compose: {missing}")
            containers.build_image(binary)
            return containers.OttlaContainers()
        case _:
            require_binary(binary)
            return OttlaProcesses(binary, extra=extra, **layout)


def require_binary(binary: Path) -> None:
    """Exits with a build hint if the binary is missing."""
    if not binary.is_file():
        sys.exit(f"{binary} is missing: run cargo build --release -p ottla, or pass --binary")
