"""Damage to any one file of a node that is down (docs/operations/recovery.md#damaged-files)."""
