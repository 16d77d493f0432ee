"""Clusters with an object store or a mirror, and their workloads."""
