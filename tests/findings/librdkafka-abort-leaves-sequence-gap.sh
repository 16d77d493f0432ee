#!/usr/bin/env bash
# confluent-kafka 2.16.1 (librdkafka 2.16.0): after a broker rejects a record with MESSAGE_TOO_LARGE and the application
# aborts, the next transaction fails too, although its records are valid. The abort neither bumps the epoch nor reuses
# the rejected sequence number. A second abort recovers. The Java producer 4.3.1 recovers with the first.
# Seen with Apache Kafka 4.3.1; librdkafka's mock cluster stands in for it here.
# Output seen: committed, MSG_SIZE_TOO_LARGE, OUT_OF_ORDER_SEQUENCE_NUMBER, committed. The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.1
"$directory/bin/python" - <<'PYTHON'
from ctypes import CDLL, c_char_p, c_size_t, c_void_p

from confluent_kafka import KafkaException, Producer, cimpl

PRODUCE, MESSAGE_TOO_LARGE = 0, 10

library = CDLL(cimpl.__file__)
library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = c_void_p
library.rd_kafka_mock_cluster_bootstraps.restype = c_char_p
cluster = c_void_p(library.rd_kafka_mock_cluster_new(c_void_p(library.rd_kafka_new(0, None, None, c_size_t(0))), 1))
servers = library.rd_kafka_mock_cluster_bootstraps(cluster).decode()

producer = Producer({"bootstrap.servers": servers, "transactional.id": "example", "log_level": 0})
producer.init_transactions(30)
outcomes = []
for number in range(4):
    if number == 1:
        library.rd_kafka_mock_push_request_errors(cluster, PRODUCE, c_size_t(1), MESSAGE_TOO_LARGE)
    producer.begin_transaction()
    producer.produce("topic", b"value", partition=0)
    try:
        producer.commit_transaction(30)
        outcomes.append("committed")
    except KafkaException as error:
        outcomes.append(error.args[0].name())
        producer.abort_transaction(30)
print(*outcomes, sep=", ")
assert outcomes == ["committed", "MSG_SIZE_TOO_LARGE", "OUT_OF_ORDER_SEQUENCE_NUMBER", "committed"]
PYTHON
