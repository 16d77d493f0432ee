"""Authorization and quota tests."""
