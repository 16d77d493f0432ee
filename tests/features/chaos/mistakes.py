"""Applications for `ottla chaos` whose mistakes do not depend on timing. Each runs until SIGTERM."""

import os
import signal
import sys
import threading
import time

from confluent_kafka import OFFSET_END, Consumer, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType

_CONFIG = {"bootstrap.servers": os.environ.get("KAFKA_BOOTSTRAP_SERVERS"), "client.id": "app"}


def _send(producer: Producer) -> None:
    producer.produce("orders", b"order", partition=0)
    producer.flush()


def skip() -> None:
    """Resumes at the end of the partition instead of at the committed offset."""
    producer = Producer(_CONFIG | {"enable.idempotence": True})
    consumer = Consumer(_CONFIG | {"group.id": "billing", "enable.auto.commit": False})
    while True:
        consumer.assign([TopicPartition("orders", 0, OFFSET_END)])
        while not (order := consumer.poll(0.05)) or order.error():
            _send(producer)
        consumer.commit(order)
        consumer.unassign()
        for _ in range(5):  # More than a fetch that is still in flight can return.
            _send(producer)


def _begin() -> Producer:
    producer = Producer(_CONFIG | {"transactional.id": "import"})
    producer.init_transactions()
    producer.begin_transaction()
    _send(producer)
    return producer


def leave_open(*, is_forgotten: bool) -> None:
    """Leaves two transactions open. The second aborts the first, unless the coordinator's state was deleted."""
    producers, admin = [_begin()], AdminClient(_CONFIG)
    if is_forgotten:
        topic = "__transaction_state"
        entry = ConfigEntry("ottla.internal.topic.protection", "false", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result()
        admin.delete_topics([topic])[topic].result()
    producers.append(_begin())
    # Only a client that is active during a fault gets a verdict.
    other = Producer(_CONFIG | {"enable.idempotence": True})
    while True:
        _send(other)
        time.sleep(0.05)


def _send_until_an_error() -> Producer:
    producer, errors = Producer(_CONFIG | {"enable.idempotence": True, "message.timeout.ms": 3000}), []
    while not any(errors):
        producer.produce("orders", b"order", partition=0, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
    return producer


def give_up() -> None:
    """Stops sending at the first error, but keeps running, like a process whose worker thread has died."""
    _open = _send_until_an_error()
    signal.pause()


def give_up_and_close() -> None:
    """Stops sending at the first error, and closes the producer once it has reconnected. Then sends an alert."""
    _send_until_an_error().list_topics()
    alerts = Producer(_CONFIG | {"client.id": "alerts"})
    alerts.produce("alerts", b"the worker has died")
    alerts.flush()
    signal.pause()


def copy_own_orders(*, commits_last_order: bool) -> None:
    """Writes orders, and copies them to invoices. After SIGTERM it writes one more order, but no invoice."""
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    producer = Producer(_CONFIG | {"enable.idempotence": True})
    consumer = Consumer(_CONFIG | {"group.id": "billing", "enable.auto.commit": False})
    consumer.assign([TopicPartition("orders", 0, 0)])

    def next_order() -> Message:
        producer.produce("orders", str(time.time_ns()), partition=0)
        producer.flush()
        while not (order := consumer.poll(0.05)) or order.error():
            pass
        return order

    while not stopping.is_set():
        order = next_order()
        producer.produce("invoices", order.value())
        producer.flush()
        consumer.commit(order)
    order = next_order()
    if commits_last_order:
        consumer.commit(order, asynchronous=False)


if __name__ == "__main__":
    if sys.argv[1] == "skip":
        skip()
    elif sys.argv[1] == "give-up":
        give_up()
    elif sys.argv[1] == "give-up-and-close":
        give_up_and_close()
    elif sys.argv[1] in ("lose-last-order", "leave-last-order"):
        copy_own_orders(commits_last_order=sys.argv[1] == "lose-last-order")
    else:
        leave_open(is_forgotten=sys.argv[1] == "hang")
