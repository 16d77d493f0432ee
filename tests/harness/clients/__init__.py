"""Runs client libraries, tools and applications against a cluster."""
