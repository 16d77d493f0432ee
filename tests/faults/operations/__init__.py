"""Tests the procedures in docs/operations/."""
