"""Metrics, consumer lag, dashboards and alert rules."""
