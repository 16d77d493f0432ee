"""Publishes orders and logs each one that is confirmed. Bug: the default acks=1 confirms unreplicated records."""

import json
import os
import signal
import threading
import uuid

from kafka import KafkaProducer

stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())
producer = KafkaProducer(bootstrap_servers=os.environ["KAFKA_BOOTSTRAP_SERVERS"], request_timeout_ms=5000, retries=0)
while not stopping.wait(0.02):
    order = {"id": uuid.uuid4().hex, "customer": "customer-1", "amount": 60}
    sent = producer.send("orders", key=order["id"].encode(), value=json.dumps(order).encode())
    sent.add_callback(lambda name, _: print("confirmed", name), order["id"])
    sent.add_errback(lambda name, error: print("declined", name, error), order["id"])
producer.close(timeout=20)
