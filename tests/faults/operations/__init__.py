"""Tests the procedures in docs/operations/procedures.md."""
