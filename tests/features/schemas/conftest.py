"""One node with a schema registry for the whole package."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import SchemaRegistryClient

from harness.cli import Cli
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.properties import REGISTRY


@pytest.fixture(scope="package")
def node(request: pytest.FixtureRequest, binary: Path) -> Iterator[OttlaProcesses]:
    with running(OttlaProcesses(binary, brokers=1, extra=REGISTRY), request.session) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def cli(node: OttlaProcesses) -> Cli:
    return replace(node.cli, env={"OTTLA_SCHEMA_REGISTRY": node.registry_url(1)}, limit_s=40)


@pytest.fixture
def client(node: OttlaProcesses) -> SchemaRegistryClient:
    return SchemaRegistryClient({"url": node.registry_url(1)})
