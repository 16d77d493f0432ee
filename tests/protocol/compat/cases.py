"""The `world` fixture's class for the compatibility tests."""

import shutil
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path

import pytest

from harness.clients.java import Jvm
from harness.clients.program import Program
from harness.cluster import Cluster
from harness.kafka import KafkaNodes
from protocol.compat import api_versions
from protocol.compat.java_checks import SOURCES


@dataclass
class World:
    """The cluster under test and the helper processes that run clients against it."""

    cluster: Cluster
    #: The Kafka installation directory, or None if KAFKA_HOME is not set.
    kafka_home: Path | None
    _programs: dict[str, Program] = field(default_factory=dict)
    _jvm: Jvm | AssertionError | None = None

    @property
    def bootstrap(self) -> str:
        """The `bootstrap.servers` value for clients."""
        return self.cluster.bootstrap

    @property
    def is_kafka(self) -> bool:
        """Whether the cluster is Apache Kafka and not Ottla."""
        return isinstance(self.cluster, KafkaNodes)

    @cached_property
    def apis(self) -> dict[int, api_versions.Range]:
        """The API version ranges that the first broker advertises."""
        return api_versions.fetch(self.bootstrap.partition(",")[0])

    @property
    def jvm(self) -> Jvm:
        """The JVM shared by all Java client tests and Kafka's tools."""
        if self.kafka_home is None:
            pytest.skip("KAFKA_HOME is not set")
        if shutil.which("javac") is None:
            pytest.skip("javac is missing (apt-get install openjdk-17-jdk-headless)")
        if self._jvm is None:
            try:
                self._jvm = Jvm(self.kafka_home, [SOURCES], ["compat.Main", self.bootstrap])
            except AssertionError as error:  # Cache the compile error so that later tests fail quickly.
                self._jvm = error
        if isinstance(self._jvm, AssertionError):
            raise self._jvm
        return self._jvm

    def need(self, *apis: str) -> None:
        """Skips the test unless the cluster serves all of these APIs."""
        for api in apis:
            if api_versions.KEYS[api] not in self.apis:
                pytest.skip(f"{api} is not served")

    def program(self, name: str, make: Callable[[], Program]) -> Program:
        """Returns the helper process with this name, creating it on first use."""
        if name not in self._programs:
            self._programs[name] = make()
        return self._programs[name]

    def close(self) -> None:
        """Stops all helper processes."""
        for program in [*self._programs.values(), self._jvm]:
            if isinstance(program, Program):
                program.close()
