"""Transactions, request by request: the contract shared with Apache Kafka, and Ottla under faults."""
