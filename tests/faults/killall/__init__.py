"""Checks durability when all nodes are killed simultaneously."""
