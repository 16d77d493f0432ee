"""Tests consumer group rebalances under load while members join, leave, crash and restart."""
