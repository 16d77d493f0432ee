"""Faults at random on a cluster under load, each seen in force, and a verdict on what clients saw: docs/internals/chaos.md."""
