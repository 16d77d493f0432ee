"""Benchmarks of real clusters: throughput and resource use compared with Apache Kafka, and failover times."""
