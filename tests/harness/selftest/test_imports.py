"""Imports every module, to catch broken imports in programs that CI does not run."""

import importlib
import pkgutil
from pathlib import Path

_TESTS = Path(__file__).parents[2]


class TestImports:
    def test_every_module_can_be_imported(self) -> None:
        for module in pkgutil.walk_packages([str(_TESTS)]):
            importlib.import_module(module.name)
