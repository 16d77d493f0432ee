"""Compares Ottla's and Apache Kafka's handling of generated record batches, and reads them back."""
