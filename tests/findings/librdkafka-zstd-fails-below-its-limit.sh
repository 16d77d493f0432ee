#!/usr/bin/env bash
# confluent-kafka 2.16.1 (librdkafka 2.16.0) cannot consume a 90 MB zstd batch of its own producer, although
# receive.message.max.bytes is 100 MB. The error blames the data. The same batch is read with a higher limit, and
# the same record is read with lz4. The broker is the mock cluster of librdkafka.
# Seen: zstd, limit 100 MB: _BAD_COMPRESSION; zstd, limit 300 MB: 90000000; lz4, limit 100 MB: 90000000
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.1
"$dir/bin/python" - <<'PY'
from confluent_kafka import Consumer, Producer, TopicPartition

SIZE = 90_000_000
for codec, limit, expected in ("zstd", 100, "_BAD_COMPRESSION"), ("zstd", 300, SIZE), ("lz4", 100, SIZE):
    producer = Producer({"test.mock.num.brokers": 1, "compression.type": codec, "message.max.bytes": 10**9, "log_level": 0})
    (broker,) = producer.list_topics().brokers.values()
    producer.produce("t", bytes(SIZE), partition=0)
    producer.flush()
    consumer = Consumer({
        "bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "g", "enable.auto.commit": False,
        "receive.message.max.bytes": limit * 10**6, "log_level": 0,
    })
    consumer.assign([TopicPartition("t", 0, 0)])
    message = consumer.poll(60)
    seen = message.error().name() if message.error() else len(message.value())
    consumer.close()
    print(f"{codec}, limit {limit} MB: {seen}")
    assert seen == expected
PY
