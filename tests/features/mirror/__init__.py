"""Mirrors: copying Apache Kafka or another Ottla cluster, and promoting the copy."""
