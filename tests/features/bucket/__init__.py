"""Tiered storage, backup and restore."""
