"""Listeners, configurations written for Kafka, and what clients see when a request cannot be served."""
