"""Waits for a condition, with a timeout and a description for the failure message."""

import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


class LimitExceeded(Exception):
    """A wait timed out."""


def until(label: str, limit_s: float, condition: Callable[[], T | None], poll_s: float = 0.02) -> T:
    """Calls `condition` every `poll_s` and returns its first truthy result. Raises after `limit_s`."""
    deadline = time.monotonic() + limit_s
    while True:
        response = condition()
        if response:
            return response
        if time.monotonic() >= deadline:
            raise LimitExceeded(f"timed out after {limit_s:.0f} s waiting for: {label}")
        time.sleep(poll_s)
