"""Tests of the `ottla` client commands against Ottla and Apache Kafka clusters."""

#: The time that one command may take.
LIMIT_S = 40.0
