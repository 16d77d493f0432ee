"""Tests of the `ottla` client commands against Ottla and Apache Kafka clusters."""
