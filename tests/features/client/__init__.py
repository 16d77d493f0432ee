"""Tests Ottla's client library against real clusters with failing nodes."""
