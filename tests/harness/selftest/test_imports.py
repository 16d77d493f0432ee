"""Every module can be imported, also in programs that CI does not run, and no suite imports another."""

import ast
import importlib
import pkgutil
from collections.abc import Iterator, Sequence
from pathlib import Path

_TESTS = Path(__file__).parents[2]
#: Each directory in these is a suite. Every other top-level package is one suite.
_GROUPS = ("faults", "features", "protocol")


class TestImports:
    def test_every_module_can_be_imported(self) -> None:
        for module in pkgutil.walk_packages([str(_TESTS)]):
            importlib.import_module(module.name)

    def test_a_suite_imports_only_itself_and_the_harness(self) -> None:
        packages = {path.parent.name for path in _TESTS.glob("*/__init__.py")}
        foreign = []
        for path in (path for package in packages for path in (_TESTS / package).rglob("*.py")):
            allowed = ("harness", _suite(path.relative_to(_TESTS).parts))
            for name in _imported(path):
                parts = name.split(".")
                if parts[0] in packages and _suite(parts) not in allowed:
                    foreign.append(f"{path.relative_to(_TESTS)} imports {name}")
        assert foreign == [], "move what suites share into tests/harness"


def _suite(parts: Sequence[str]) -> str:
    return ".".join(parts[:2]) if parts[0] in _GROUPS else parts[0]


def _imported(path: Path) -> Iterator[str]:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert not node.level, f"{path} has a relative import"
            yield from (f"{node.module}.{alias.name}" for alias in node.names)
