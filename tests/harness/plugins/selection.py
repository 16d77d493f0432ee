"""Selects tests by tier and target, and skips those whose requirements this machine lacks."""

import functools
import os
from collections.abc import Generator
from pathlib import Path

import pytest

from harness import containers
from harness.kafka import kafka_4_4_home, kafka_home
from harness.scenario import Skipped
from harness.target import default_binary

_TARGET_MARKS = {"processes": [], "kafka": [pytest.mark.kafka_home], "compose": [pytest.mark.docker]}
#: For each marker, a function that returns why its tests cannot run here, or None.
_REQUIREMENTS = {
    "root": lambda: None if os.geteuid() == 0 else "needs root",
    "kafka_home": lambda: None if kafka_home() else "KAFKA_HOME is not set",
    "kafka_4_4_home": lambda: None if kafka_4_4_home() else "KAFKA44_HOME is not set",
    "docker": functools.cache(lambda: containers.engine_missing() or containers.base_image_missing()),
}


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("ottla")
    group.addoption("--full", action="store_true", help="run the full tier, not only the quick one")
    group.addoption("--long", action="store_true", help="also run soak tests, benchmarks and the target kafka")
    group.addoption("--target", choices=list(_TARGET_MARKS), help="run only against this kind of cluster")
    group.addoption("--binary", type=Path, default=default_binary(), help="the ottla binary (default: %(default)s)")


def pytest_configure(config: pytest.Config) -> None:
    config.option.full |= config.option.long
    # Child programs read this variable, and the verifier and other binaries are looked up next to it.
    os.environ["OTTLA_BINARY"] = str(config.option.binary.absolute())


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    marker = metafunc.definition.get_closest_marker("targets")
    if marker is None or "target" not in metafunc.fixturenames:
        return
    options = metafunc.config.option
    # A run against Kafka checks the test and not Ottla, so its result changes only with the test.
    is_due = {"compose": options.full, "kafka": options.long}
    names = [options.target] if options.target else ["processes", *filter(is_due.get, marker.args)]
    targets = [pytest.param(name, marks=_TARGET_MARKS[name]) for name in names]
    metafunc.parametrize("target", targets, indirect=True, scope="session")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = {"quick": True, "full": config.option.full, "long": config.option.long}

    def is_selected(item: pytest.Item) -> bool:
        tier = next((mark.name for mark in item.iter_markers() if mark.name in tiers), "quick")
        if item.get_closest_marker("long"):  # Pytest lists a parameter's markers after those of its function.
            tier = "long"
        return tiers[tier] and config.option.target in (None, target_of(item))

    config.hook.pytest_deselected(items=[item for item in items if not is_selected(item)])
    items[:] = filter(is_selected, items)


def target_of(item: pytest.Item) -> str:
    """The kind of cluster that a test runs against."""
    return item.callspec.params.get("target", "processes") if hasattr(item, "callspec") else "processes"


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    for marker, missing in _REQUIREMENTS.items():
        if item.get_closest_marker(marker) and (reason := missing()):
            item.add_marker(pytest.mark.skip(reason=reason))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call() -> Generator[None, None, None]:
    # Converts the harness's `Skipped` exception, which standalone programs also use, into a pytest skip.
    try:
        return (yield)
    except Skipped as reason:
        pytest.skip(str(reason))
