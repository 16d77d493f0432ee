"""Injects random faults into a cluster under load and verifies the client history (docs/internals/testing.md#chaos)."""
