"""Attacks on a node's ports and shared resources."""
