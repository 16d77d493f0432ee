"""The flights through the Avro, Protobuf and JSON Schema serializers of confluent-kafka."""
