"""The additions of Kafka 4.4, with its own tools and clients."""
