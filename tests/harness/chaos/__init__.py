"""Runs `ottla chaos` on nodes in namespaces, with the faults that need root."""
