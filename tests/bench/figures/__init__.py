"""Failover and recovery times, checked against the limits in docs/reference/reliability.md."""
