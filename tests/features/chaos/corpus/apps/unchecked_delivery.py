"""Flushes invoices, then commits. Bug: nothing reads the delivery reports, so expired sends are lost."""

import json
import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "message.timeout.ms": 2000})
consumer = Consumer({
    "bootstrap.servers": servers, "group.id": "billing", "enable.auto.commit": False, "auto.offset.reset": "earliest",
})
consumer.subscribe(["orders"])
while not stopping.is_set():
    orders = [order for order in consumer.consume(100, 0.2) if not order.error()]
    for order in orders:
        producer.produce("invoices", order.value(), json.loads(order.value())["customer"])
    producer.flush()
    if orders:
        try:
            consumer.commit(asynchronous=False)
        except KafkaException as error:
            print(error, file=sys.stderr)
consumer.close()
