"""Producers, consumers and group members whose every request the test controls."""
