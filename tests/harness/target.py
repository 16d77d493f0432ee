"""The `--target` option, which selects the kind of cluster under test."""

import argparse
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from harness import containers
from harness.cluster import Cluster
from harness.kafka import QUICK_JVM, KafkaNodes, kafka_home
from harness.ottla import OttlaProcesses

#: The cargo profiles whose binaries are used by default.
TESTS, BENCHMARKS = "quick", "release"
_RETENTION_CHECK, _DAY_MS = "log.retention.check.interval.ms", "86400000"


def add_arguments(parser: argparse.ArgumentParser, profile: str = TESTS) -> None:
    """Adds `--target` and `--binary`."""
    parser.add_argument(
        "--target", choices=("processes", "compose", "kafka"), default="processes",
        help="ottla server processes (default), docker compose, or the Apache Kafka of KAFKA_HOME",
    )
    add_binary_argument(parser, profile)


def add_binary_argument(parser: argparse.ArgumentParser, profile: str = TESTS) -> None:
    """Adds `--binary`."""
    parser.add_argument("--binary", type=Path, default=default_binary(profile), help="default: %(default)s")


def cargo_profile(default: str = TESTS) -> str:
    """Returns OTTLA_CARGO_PROFILE, or else `default`."""
    return os.environ.get("OTTLA_CARGO_PROFILE", default)


def build_directory(profile: str = TESTS) -> Path:
    """Returns the directory into which cargo builds binaries."""
    cache = Path(os.environ.get("XDG_CACHE_HOME", Path.home() / ".cache"))
    return Path(os.environ.get("CARGO_TARGET_DIR", cache / "ottla-target")) / cargo_profile(profile)


def default_binary(profile: str = TESTS) -> Path:
    """Returns OTTLA_BINARY, or else the path of the build."""
    return Path(os.environ.get("OTTLA_BINARY", build_directory(profile) / "ottla"))


def build_hint(binary: Path) -> str:
    """Returns the message for a missing binary, which is named like its package."""
    profile = BENCHMARKS if binary.parent.name == BENCHMARKS else cargo_profile()
    return f"{binary} is missing: run deploy/cargo.sh build --profile {profile} -p {binary.name}"


def make(arguments: argparse.Namespace, extra: Mapping[str, str] | None = None, brokers: int = 3) -> Cluster:
    """Creates, without starting it, the cluster that the command-line arguments select.

    `extra` holds additional server properties. `brokers` applies only to the `processes` target.
    """
    return create(arguments.target, arguments.binary, extra, brokers=brokers)


def create(
    target: str, binary: Path, extra: Mapping[str, str] | None = None, jvm: Mapping[str, str] = QUICK_JVM, **layout: Any
) -> Cluster:
    """Creates a cluster without starting it.

    `jvm` applies only to Kafka, which needs `FULL_JVM` to be measured. `layout` applies only to `OttlaProcesses`.
    Local nodes apply retention only if `extra` sets its interval, because many tests write fixed, old timestamps.
    """
    if _RETENTION_CHECK not in (extra or {}):
        # Kafka's first check does not wait for the interval.
        first = {"log.initial.task.delay.ms": _DAY_MS} if target == "kafka" else {}
        extra = {_RETENTION_CHECK: _DAY_MS, **first, **(extra or {})}
    match target:
        case "kafka":
            home = kafka_home()
            if home is None:
                sys.exit("--target kafka: KAFKA_HOME is not set")
            cluster = KafkaNodes(home, extra, jvm=jvm)
        case "compose":
            require_binary(binary)
            missing = containers.engine_missing()
            if missing:
                sys.exit(f"--target compose: {missing}")
            containers.build_image(binary)
            cluster = containers.OttlaContainers()
        case _:
            require_binary(binary)
            return OttlaProcesses(binary, extra=extra, **layout)
    cluster.binary = binary
    return cluster


def require_binary(binary: Path) -> None:
    """Exits with a build hint if the binary is missing."""
    if not binary.is_file():
        sys.exit(build_hint(binary))
