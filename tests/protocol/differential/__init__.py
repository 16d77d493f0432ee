"""Sends the same generated requests to Ottla and to Apache Kafka 4.4, and compares the responses."""
