"""Assertions with a label, which also work in helper processes that pytest does not rewrite."""

from collections.abc import Iterable


def equal(actual: object, expected: object, label: str) -> None:
    """Asserts equality, showing both values on failure."""
    if actual != expected:
        raise AssertionError(f"{label}: expected {expected!r}, got {actual!r}")


def contains(text: str, parts: Iterable[str], label: str) -> None:
    """Asserts that `text` contains each of `parts`."""
    for part in parts:
        if part not in text:
            raise AssertionError(f"{label}: {part!r} is not in\n{text}")
