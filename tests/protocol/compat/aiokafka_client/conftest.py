"""Runs the tests of this package, which are coroutines."""

import asyncio

import pytest


def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool:
    asyncio.run(asyncio.wait_for(pyfuncitem.function(pyfuncitem.funcargs["world"]), 60))
    return True
