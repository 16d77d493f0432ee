#!/usr/bin/env bash
# aiokafka 0.14.0: if a broker rejects a record of a transaction with MESSAGE_TOO_LARGE, the transaction still commits,
# without that record. Only the future that `send` returned has the error. confluent-kafka 2.16.1 fails the commit.
# librdkafka's mock cluster is the broker.
# Output seen: "aiokafka: committed, MessageSizeTooLargeError; confluent-kafka: MSG_SIZE_TOO_LARGE".
# The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check aiokafka==0.14.0 confluent-kafka==2.16.1
"$directory/bin/python" - <<'PYTHON'
import asyncio
from ctypes import CDLL, c_char_p, c_size_t, c_void_p

from aiokafka import AIOKafkaProducer
from confluent_kafka import KafkaException, Producer, cimpl

PRODUCE, MESSAGE_TOO_LARGE = 0, 10

library = CDLL(cimpl.__file__)
library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = c_void_p
library.rd_kafka_mock_cluster_bootstraps.restype = c_char_p
cluster = c_void_p(library.rd_kafka_mock_cluster_new(c_void_p(library.rd_kafka_new(0, None, None, c_size_t(0))), 1))
servers = library.rd_kafka_mock_cluster_bootstraps(cluster).decode()


async def with_aiokafka():
    async with AIOKafkaProducer(bootstrap_servers=servers, transactional_id="first") as producer:
        await producer.begin_transaction()
        await producer.send_and_wait("topic", b"accepted", partition=0)
        library.rd_kafka_mock_push_request_errors(cluster, PRODUCE, c_size_t(1), MESSAGE_TOO_LARGE)
        sent = await producer.send("topic", b"rejected", partition=1)
        await producer.commit_transaction()
        return f"committed, {type(sent.exception()).__name__}"


def with_confluent_kafka():
    producer = Producer({"bootstrap.servers": servers, "transactional.id": "second", "log_level": 0})
    producer.init_transactions(30)
    producer.begin_transaction()
    library.rd_kafka_mock_push_request_errors(cluster, PRODUCE, c_size_t(1), MESSAGE_TOO_LARGE)
    producer.produce("topic", b"rejected", partition=1)
    try:
        producer.commit_transaction(30)
    except KafkaException as error:
        return error.args[0].name()
    return "committed"


seen = f"aiokafka: {asyncio.run(with_aiokafka())}; confluent-kafka: {with_confluent_kafka()}"
print(seen)
assert seen == "aiokafka: committed, MessageSizeTooLargeError; confluent-kafka: MSG_SIZE_TOO_LARGE"
PYTHON
