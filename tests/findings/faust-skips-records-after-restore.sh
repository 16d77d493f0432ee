#!/usr/bin/env bash
# faust-streaming 0.15.3: a worker that restores a table while input is waiting can skip some records and process the
# last one twice, without any fault. It resumes the input before it seeks to the committed offsets, and then clears its
# queues. This is a race, so the script tries ten times. librdkafka's mock cluster is the broker, and its coordinator
# answers after 50 ms. Output seen: about ten records skipped, "repeated [999]". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
python3 -m venv .
bin/pip install --quiet --disable-pip-version-check faust-streaming==0.15.3 aiokafka==0.14.0 confluent-kafka==2.16.1
cat >worker.py <<'PYTHON'
import asyncio
import os
from collections import Counter
from ctypes import CDLL, c_char_p, c_size_t, c_void_p

import faust
from confluent_kafka import Consumer, Producer, TopicPartition, cimpl

LEADER, COORDINATOR, LAST = 1, 2, 999

library = CDLL(cimpl.__file__)
library.rd_kafka_new.restype = library.rd_kafka_mock_cluster_new.restype = c_void_p
library.rd_kafka_mock_cluster_bootstraps.restype = c_char_p
cluster = c_void_p(library.rd_kafka_mock_cluster_new(c_void_p(library.rd_kafka_new(0, None, None, c_size_t(0))), 2))
server = library.rd_kafka_mock_cluster_bootstraps(cluster).decode().split(",")[0]
for topic in (b"input", b"app-table-changelog"):
    library.rd_kafka_mock_topic_create(cluster, topic, 1, 1)
    library.rd_kafka_mock_partition_set_leader(cluster, topic, 0, LEADER)
library.rd_kafka_mock_coordinator_set(cluster, b"group", b"app", COORDINATOR)

# The state that an earlier worker left after the first record.
producer = Producer({"bootstrap.servers": server})
producer.produce("app-table-changelog", b"1", b'"key"')
for number in range(LAST + 1):
    producer.produce("input", b"%d" % number)
assert producer.flush(30) == 0
consumer = Consumer({"bootstrap.servers": server, "group.id": "app"})
consumer.commit(offsets=[TopicPartition("input", 0, 1)], asynchronous=False)
library.rd_kafka_mock_broker_set_rtt(cluster, COORDINATOR, 50)

app = faust.App(
    "app", broker=f"kafka://{server}", topic_partitions=1, topic_allow_declare=False, topic_disable_leader=True,
    web_enabled=False, stream_buffer_maxsize=10,
)
app.Table("table")
seen = Counter()


@app.agent(app.topic("input"))
async def count(stream):
    async for number in stream:
        seen[number] += 1
        await asyncio.sleep(0.002)


async def main():
    await app.start()
    while LAST not in seen:
        await asyncio.sleep(0.1)
    await asyncio.sleep(5)
    skipped, repeated = [n for n in range(1, LAST) if n not in seen], [n for n in seen if seen[n] > 1]
    print("skipped", skipped, "repeated", repeated, flush=True)
    os._exit(0 if skipped and repeated == [LAST] else 1)


app.loop.run_until_complete(main())
PYTHON
for _ in {1..10}; do timeout 120 bin/python worker.py && exit; done
echo "Faust no longer skips and repeats records" >&2
exit 1
