"""Checks that Kafka features that Ottla lacks fail promptly with a clear error instead of hanging."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

import pytest

from protocol.compat import table
from protocol.compat.cases import World

pytestmark = [pytest.mark.full, pytest.mark.targets("kafka"), pytest.mark.kafka_home]

#: Time allowed for the error, including loading the tool's classes.
_LIMIT_S = 15.0
#: Matches the client messages that clearly report an unsupported API.
_CLEAR = re.compile(
    r"UnsupportedVersionException|does not support|is not served|are not served"
    # The Java admin client replaces the broker's FindCoordinator error message with this text.
    r"|FindCoordinator request for key .* failed due to an unexpected error",
)


@dataclass(frozen=True)
class NotYet:
    """A tool invocation that Ottla rejects, and the missing feature that it needs."""

    tool: str
    what: str
    reason: str
    arguments: Sequence[str]


_TOKENS = "delegation tokens are not supported"

NOT_YET = (
    NotYet("delegation-tokens", "describe", _TOKENS, ("--describe", "--command-config", "/dev/null")),
)


def _parameter(row: NotYet) -> object:
    claim = re.sub(r"[^a-z]+", " ", row.what.lower()).strip()
    cells = pytest.mark.row(client=table.NOT_YET, part=row.tool, claim=claim, difference=row.reason)
    return pytest.param(row, id=f"{row.tool}-{claim.replace(' ', '_')}", marks=cells)


@pytest.mark.parametrize("row", [_parameter(row) for row in NOT_YET])
def test_an_unsupported_kafka_feature_fails_quickly_with_a_clear_error(world: World, row: NotYet) -> None:
    line = (*row.arguments, "--bootstrap-server", world.bootstrap)
    done = world.jvm.tool(f"kafka-{row.tool}", *line, limit_s=_LIMIT_S + 10)
    if world.is_kafka:
        return  # Kafka may succeed, or fail because the feature is not configured.
    if done.exit == -1 or done.seconds > _LIMIT_S:
        raise AssertionError(f"no response within {_LIMIT_S:.0f} s\n{done.all}")
    if not _CLEAR.search(done.all):
        raise AssertionError(f"exit {done.exit}, and no clear error in\n{done.all}")
