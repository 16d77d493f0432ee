"""Tests with hand-encoded requests, for fields and versions that client libraries do not expose."""
