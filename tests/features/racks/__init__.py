"""Tests of consumers that read from followers in their rack (KIP-392)."""
