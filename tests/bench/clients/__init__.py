"""The load generators that the workloads use."""
