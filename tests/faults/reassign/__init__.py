"""Tests partition reassignment under load."""
