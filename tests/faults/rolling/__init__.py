"""Tests that rolling restarts under load cause only brief stalls and no client errors."""
