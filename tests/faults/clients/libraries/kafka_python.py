"""The roles with kafka-python 2 or 3."""

import logging
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager

from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import KafkaError

from faults.clients.events import FEED, PARTITIONS, ROUND_S, Role
from faults.clients.libraries.program import Job, main


@contextmanager
def _producer(job: Job, **settings: object) -> Iterator[KafkaProducer]:
    producer = KafkaProducer(bootstrap_servers=job.bootstrap.split(","), client_id=job.name, **settings)
    try:
        yield producer
    finally:
        producer.close(timeout=0)


def _produce(job: Job) -> None:
    settings = {"enable_idempotence": True} if job.role is Role.IDEMPOTENT else {}
    with _producer(job, **settings) as producer:
        for number in job.rounds:
            for partition in range(PARTITIONS):
                sent = producer.send(job.name, b"%d" % number, partition=partition)
                sent.add_callback(lambda number, stored: job.report_record(stored.partition, number), number)
                sent.add_errback(job.report_record, partition, number)
            time.sleep(ROUND_S)


def _transact(job: Job) -> None:
    with _producer(job, transactional_id=job.name) as producer:
        _correct_await_ready(producer)
        producer.init_transactions()
        for number in job.rounds:
            producer.begin_transaction()
            try:
                sent = [producer.send(job.name, b"%d" % number, partition=index) for index in range(PARTITIONS)]
                for record in sent:
                    record.get()
                producer.commit_transaction()
                job.report_transaction(number)
            except KafkaError as error:
                producer.abort_transaction()
                job.report_transaction(number, error)
            time.sleep(ROUND_S)


def _correct_await_ready(producer: KafkaProducer) -> None:
    """Makes the method connect and return False instead of raising, as its caller expects."""
    client = producer._sender._client
    original = client.await_ready

    def await_ready(node_id: int | str, **limits: int) -> bool:
        try:
            return original(node_id, **limits)
        except KafkaError:
            client.maybe_connect(node_id)
            return False

    client.await_ready = await_ready


def _consume(job: Job) -> None:
    servers = job.bootstrap.split(",")
    consumer = KafkaConsumer(FEED, bootstrap_servers=servers, group_id=job.name, auto_offset_reset="earliest")
    with closing(consumer):
        for record in consumer:
            job.report_record(record.partition, record.offset)


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(threadName)s %(message)s")
    main(_produce, _transact, _consume)
