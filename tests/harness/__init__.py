"""Starts, kills and observes real nodes, on loopback or in containers, for end-to-end tests.

`OttlaProcesses`, `OttlaContainers` and `KafkaNodes` implement the `Cluster` interface (cluster.py), so the same test
also runs against Apache Kafka. `target.py` creates a cluster from command-line arguments.
"""
