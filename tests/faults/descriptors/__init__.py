"""Tests a broker that has far more segment files than file descriptors."""
