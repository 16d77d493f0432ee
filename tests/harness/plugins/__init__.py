"""Hooks that adapt pytest to tests of clusters. The fixtures are in `conftest.py`."""
