"""Kafka's protocol as third-party clients, hand-written requests and hostile peers see it."""
