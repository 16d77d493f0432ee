"""What a user would write instead of `ottla produce --value-schema trip` and `ottla consume --decode`."""

import io
import json
import sys
from urllib.request import urlopen

import fastavro
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

_PARTITIONS = 3
_PREFIX_BYTES = 5


def main(verb: str, bootstrap: str, registry: str, topic: str) -> None:
    """Produces the JSON lines of standard input as Avro, or prints a whole topic of Avro as JSON lines."""
    with urlopen(f"{registry}/subjects/trip/versions/latest") as response:
        registered = json.load(response)
    schema = fastavro.parse_schema(json.loads(registered["schema"]))
    if verb == "produce":
        producer = Producer({"bootstrap.servers": bootstrap, "queue.buffering.max.messages": 10_000_000})
        for line in sys.stdin.buffer:
            value = io.BytesIO()
            value.write(registered["id"].to_bytes(_PREFIX_BYTES))
            fastavro.schemaless_writer(value, schema, json.loads(line))
            producer.produce(topic, value.getvalue())
        producer.flush()
        return
    consumer = Consumer({
        "bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 10,
        "enable.partition.eof": True, "queued.min.messages": 10_000_000, "queued.max.messages.kbytes": 2_000_000,
    })
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in range(_PARTITIONS)])
    unfinished = _PARTITIONS
    while unfinished:
        for message in consumer.consume(1000, 0.01):
            if message.error():
                unfinished -= 1
            else:
                payload = io.BytesIO(message.value()[_PREFIX_BYTES:])
                sys.stdout.write(json.dumps(fastavro.schemaless_reader(payload, schema)) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
