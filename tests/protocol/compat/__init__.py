"""Compatibility tests with third-party clients and tools. The same tests also run against Apache Kafka."""
