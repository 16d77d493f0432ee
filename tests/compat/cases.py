"""The `world` that these tests are given."""

import shutil
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import pytest

from compat import api_versions
from compat.java import Jvm
from compat.program import Program
from harness.cluster import Cluster
from harness.kafka import KafkaNodes


@dataclass
class World:
    """What a case runs against."""

    cluster: Cluster
    #: Where Kafka's own tools are, if anywhere.
    kafka_home: Path | None
    _programs: dict[str, Program] = field(default_factory=dict)
    _jvm: Jvm | AssertionError | None = None

    @property
    def bootstrap(self) -> str:
        """For clients."""
        return self.cluster.bootstrap

    @property
    def is_kafka(self) -> bool:
        """Whether the cluster is the peer, not ours."""
        return isinstance(self.cluster, KafkaNodes)

    @cached_property
    def apis(self) -> dict[int, api_versions.Range]:
        """What the first broker serves."""
        return api_versions.ask(self.bootstrap.partition(",")[0])

    @property
    def jvm(self) -> Jvm:
        """The one Java machine for Java clients and Kafka's tools."""
        if self.kafka_home is None:
            pytest.skip("KAFKA_HOME is not set")
        if shutil.which("javac") is None:
            pytest.skip("javac is missing (apt-get install openjdk-17-jdk-headless)")
        if self._jvm is None:
            try:
                self._jvm = Jvm(self.kafka_home, self.bootstrap)
            except AssertionError as error:  # It does not compile: say so again, and quickly.
                self._jvm = error
        if isinstance(self._jvm, AssertionError):
            raise self._jvm
        return self._jvm

    def need(self, *apis: str) -> None:
        """Skips the case where the cluster does not serve these."""
        for api in apis:
            if api_versions.KEYS[api] not in self.apis:
                pytest.skip(f"{api} is not served")

    def program(self, name: str, make: Callable[[], Program]) -> Program:
        """A helper program of this name, made at its first use."""
        if name not in self._programs:
            self._programs[name] = make()
        return self._programs[name]

    def close(self) -> None:
        """Ends what runs beside the cluster."""
        for program in [*self._programs.values(), self._jvm]:
            if isinstance(program, Program):
                program.close()


def fresh(prefix: str) -> str:
    """A name nobody has used."""
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def equal(actual: object, expected: object, what: str) -> None:
    """An assertion that shows both sides."""
    if actual != expected:
        raise AssertionError(f"{what}: expected {expected!r}, got {actual!r}")


def contains(text: str, parts: Iterable[str], what: str) -> None:
    """An assertion that every part is somewhere in the text."""
    for part in parts:
        if part not in text:
            raise AssertionError(f"{what}: {part!r} is not in\n{text}")
