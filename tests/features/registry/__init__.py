"""Tests of the schema registry and of broker-side schema validation."""
