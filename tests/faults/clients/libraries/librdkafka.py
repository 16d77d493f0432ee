"""The roles with confluent-kafka."""

import time
from collections.abc import Callable
from contextlib import closing

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

from faults.clients.events import FEED, PARTITIONS, ROUND_S, Role
from faults.clients.libraries.program import Job, main


def _config(job: Job) -> dict[str, object]:
    return {"bootstrap.servers": job.bootstrap, "client.id": job.name}


def _produce(job: Job) -> None:
    def on_delivery(error: KafkaError | None, message: Message) -> None:
        job.report_record(message.partition(), int(message.value()), error)

    producer = Producer(_config(job) | ({"enable.idempotence": True} if job.role is Role.IDEMPOTENT else {}))
    for number in job.rounds:
        for partition in range(PARTITIONS):
            producer.produce(job.name, b"%d" % number, partition=partition, on_delivery=on_delivery)
        time.sleep(ROUND_S)
        producer.poll(0)


def _transact(job: Job) -> None:
    producer = Producer(_config(job) | {"transactional.id": job.name})
    _retry(producer.init_transactions)
    for number in job.rounds:
        producer.begin_transaction()
        try:
            for partition in range(PARTITIONS):
                producer.produce(job.name, b"%d" % number, partition=partition)
            _retry(producer.commit_transaction)
            job.report_transaction(number)
        except KafkaException as error:
            if not error.args[0].txn_requires_abort():
                raise
            _retry(producer.abort_transaction)
            job.report_transaction(number, error)
        time.sleep(ROUND_S)


def _retry(call: Callable[[], None]) -> None:
    while True:
        try:
            return call()
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def _consume(job: Job) -> None:
    config = _config(job) | {"group.id": job.name, "auto.offset.reset": "earliest"}
    if job.role is Role.MEMBER_848:
        config["group.protocol"] = "consumer"
    with closing(Consumer(config)) as consumer:
        consumer.subscribe([FEED])
        while True:
            message = consumer.poll()
            if message.error() is None:
                job.report_record(message.partition(), message.offset())
            elif message.error().fatal():
                raise KafkaException(message.error())


if __name__ == "__main__":
    main(_produce, _transact, _consume)
