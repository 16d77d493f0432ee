"""Two single nodes, each with a schema registry."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema

from features.records.sites import Site
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.properties import REGISTRY

_SETTINGS = REGISTRY | {"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}


@pytest.fixture(scope="package")
def here(request: pytest.FixtureRequest, binary: Path) -> Iterator[Site]:
    with running(OttlaProcesses(binary, brokers=1, extra=_SETTINGS), request.session) as cluster:
        yield Site(cluster)


@pytest.fixture(scope="package")
def there(request: pytest.FixtureRequest, binary: Path) -> Iterator[Site]:
    """A cluster whose first schema ids stand for other schemas."""
    with running(OttlaProcesses(binary, brokers=1, extra=_SETTINGS), request.session) as cluster:
        site = Site(cluster)
        registry = site.registry()
        for size in range(1, 61):
            registry.register_schema(f"other-{size}", Schema(f'{{"type":"fixed","name":"F","size":{size}}}', "AVRO"))
        yield site
