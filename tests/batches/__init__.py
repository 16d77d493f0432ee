"""Generated record batches: Ottla's responses against Apache Kafka's, and what consumers read back."""
