"""One node with a schema registry for the whole package."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient

from features.cli.world import World
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.properties import REGISTRY


class RegistryWorld(World):
    def environment(self) -> dict[str, str]:
        return super().environment() | {"OTTLA_SCHEMA_REGISTRY": self.cluster.registry_url(1)}


@pytest.fixture(scope="package")
def world(request: pytest.FixtureRequest, binary: Path) -> Iterator[World]:
    with running(OttlaProcesses(binary, brokers=1, extra=REGISTRY), request.session) as cluster:
        yield RegistryWorld(cluster, binary, is_kafka=False)


@pytest.fixture
def client(world: World) -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": world.cluster.registry_url(1)})
