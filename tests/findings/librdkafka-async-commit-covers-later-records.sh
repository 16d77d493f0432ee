#!/usr/bin/env bash
# confluent-kafka 2.16.1 (librdkafka 2.16.0): `commit()` without offsets is asynchronous by default, and does not take the
# positions at the time of the call. If the next `consume()` returns first, the commit also covers those records, which the
# application has not processed. With explicit offsets it never does. This is a race, so the script makes 50 attempts of each
# kind, on librdkafka's mock cluster. Output seen: "too far: 37 without offsets, 0 with them".
# The script fails unless the first number is above 0 and the second is 0.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.1
"$directory/bin/python" - <<'PYTHON'
import time

from confluent_kafka import Consumer, Producer, TopicPartition

producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
for number in range(2000):
    producer.produce("orders", str(number), partition=0)
producer.flush()
(broker,) = producer.list_topics().brokers.values()
consumer = Consumer({"bootstrap.servers": f"{broker.host}:{broker.port}", "group.id": "g", "enable.auto.commit": False})
consumer.assign([TopicPartition("orders", 0, 0)])


def commits_too_much(is_explicit):
    processed = consumer.consume(10, 30)[-1].offset() + 1
    consumer.commit(**{"offsets": [TopicPartition("orders", 0, processed)]} if is_explicit else {})
    consumer.consume(10, 30)
    time.sleep(0.05)
    return consumer.committed([TopicPartition("orders", 0)], 30)[0].offset > processed


implicit, explicit = (sum(commits_too_much(kind) for _ in range(50)) for kind in (False, True))
print(f"too far: {implicit} without offsets, {explicit} with them")
consumer.close()
assert implicit > 0 and explicit == 0
PYTHON
