"""The faults, grouped by the resource they affect. Importing a module registers its faults."""

from harness.chaos.kinds import disks, network, operator, processes, whole

__all__ = ["disks", "network", "operator", "processes", "whole"]
