"""Writes invoices and offsets in one transaction, and starts again with new clients after any error."""

import os
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
servers = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
name = "billing-" + os.environ["OTTLA_CHAOS_INSTANCE"]
orders = []
while not stopping.is_set():
    orders.clear()
    producer = Producer({"bootstrap.servers": servers, "transactional.id": name})
    consumer = Consumer({
        "bootstrap.servers": servers, "group.id": "billing", "enable.auto.commit": False,
        "auto.offset.reset": "earliest", "session.timeout.ms": 10000,
    })
    try:
        producer.init_transactions(10)
        # The default assignors revoke all partitions, so the dropped orders come again.
        consumer.subscribe(["orders"], on_revoke=lambda *_: orders.clear())
        while not stopping.is_set():
            order = consumer.poll(0.2)
            if order is not None and not order.error():
                orders.append(order)
            if len(orders) >= 50 or (orders and order is None):
                group = consumer.consumer_group_metadata()
                ends = {order.partition(): order.offset() + 1 for order in orders}
                producer.begin_transaction()
                for order in orders:
                    producer.produce("invoices", order.value(), order.key())
                offsets = [TopicPartition("orders", part, end) for part, end in ends.items()]
                producer.send_offsets_to_transaction(offsets, group, 10)
                producer.commit_transaction(10)
                orders.clear()
    except KafkaException as error:
        print(f"resuming from the committed offsets: {error}", file=sys.stderr)
    consumer.close()
