"""Produces and consumes orders until SIGTERM, correctly or with one common mistake.

    ottla chaos --topic orders -- python3 orders.py [correct|acks-1|no-idempotence]
"""

import itertools
import os
import signal
import sys
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

MODE = sys.argv[1] if len(sys.argv) > 1 else "correct"
PRODUCER = {
    "correct": {"enable.idempotence": True},
    "acks-1": {"acks": 1, "retries": 0},  # On Kafka, or without fsync, loses what a leader had not replicated.
    "no-idempotence": {"acks": "all"},  # The default: a retry can duplicate or reorder records.
}[MODE]
# The default timeout makes the client wait 60 s for a frozen leader.
COMMON = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "socket.timeout.ms": 5000}
stopped = threading.Event()


def produce() -> None:
    def report(error: KafkaError | None, order: Message) -> None:
        if error:
            print(f"not delivered: {order.value()}: {error}", file=sys.stderr)

    producer = Producer(COMMON | PRODUCER | {"client.id": "checkout"})
    for number in itertools.count():
        producer.produce("orders", key=f"customer-{number % 100}", value=f"order-{number}", on_delivery=report)
        producer.poll(0)
        if stopped.wait(0.005):
            break
    producer.flush()


def consume() -> None:
    consumer = Consumer(COMMON | {
        "client.id": "billing", "group.id": "billing", "auto.offset.reset": "earliest",
        "enable.auto.commit": False, "session.timeout.ms": 10000,
    })
    consumer.subscribe(["orders"])
    while not stopped.is_set():
        orders = [order for order in consumer.consume(500, timeout=0.1) if not order.error()]
        for order in orders:
            process(order)
        if orders:
            commit(consumer)
    consumer.close()


def process(order: Message) -> None:
    time.sleep(0.001)


def commit(consumer: Consumer) -> None:
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        print(f"not committed, so the orders may come again: {error}", file=sys.stderr)


signal.signal(signal.SIGTERM, lambda *_: stopped.set())
threading.Thread(target=produce).start()
try:
    consume()
finally:
    stopped.set()
