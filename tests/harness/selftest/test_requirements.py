"""The pinned packages install on the oldest Python that the demo and the tests support."""

from importlib import metadata

from packaging.specifiers import SpecifierSet

#: That of Debian 12, which the Dockerfile and the workflows use.
OLDEST_PYTHON = "3.11.2"


def test_every_pinned_package_installs_on_the_oldest_python() -> None:
    needs = {package.name: package.metadata.get("Requires-Python", "") for package in metadata.distributions()}
    assert {name: need for name, need in needs.items() if OLDEST_PYTHON not in SpecifierSet(need)} == {}
