"""Runs each Java client check in `java/*.java` as a pytest test."""

import re
from collections.abc import Iterator

import pytest

from protocol.compat.cases import World
from protocol.compat.java_checks import checks

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka"), pytest.mark.kafka_home]

_SOURCES = {
    "Producers": "producer", "Consumers": "consumer", "Groups": "groups", "Admins": "admin", "GroupAdmins": "admin",
    "Transactions": "transactions", "StreamsApps": "streams",
}


def _checks() -> Iterator[object]:
    """The first check of each file is in the quick tier, except for Kafka Streams, which starts slowly."""
    for source, part in _SOURCES.items():
        for number, (method, api) in enumerate(checks(source)):
            claim = re.sub(r"([A-Z]|\d+)", r" \1", method).lower()
            marks = [pytest.mark.row(client="Java clients 4.3.1", part=part, claim=claim)]
            marks += [pytest.mark.needs(api)] if api else []
            marks += [pytest.mark.quick] if number == 0 and part != "streams" else []
            yield pytest.param(f"{source}.{method}", marks=marks)


@pytest.mark.parametrize("check", list(_checks()))
def test_java(world: World, check: str) -> None:
    world.jvm.check(check)
