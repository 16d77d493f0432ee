"""A broker with far more files than it may keep open."""
