"""Moves money between two topics in transactions: `python -m harness.bucket.transfers BOOTSTRAP WORKER`.

Transfer N of a worker belongs to offset N of its partition of the orders. Its transaction has a debit, a credit and the
group's offset. After each commit the program prints "committed N TIME_MS".
"""

import itertools
import random
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

from harness.clients import librdkafka

ORDERS, DEBITS, CREDITS, GROUP = "orders", "debits", "credits", "transfers"
#: Also the number of partitions of each topic.
WORKERS = 3
_LIMIT_S, _ABORTED_SHARE = 60, 0.2


def main(bootstrap: str, worker: int) -> None:
    config = librdkafka.client_config(bootstrap)
    orders = Producer(config | {"enable.idempotence": True, "linger.ms": 0})
    # The timeout outlasts the test's waits, so only the restore can have aborted an open transaction.
    producer = Producer(config | {"transactional.id": f"worker-{worker}", "transaction.timeout.ms": 600_000})
    producer.init_transactions(_LIMIT_S)
    consumer = Consumer(config | {"group.id": GROUP})
    group = consumer.consumer_group_metadata()
    first, ordered = librdkafka.offsets(bootstrap, GROUP, ORDERS)[worker]

    def send(number: int) -> None:
        amount = random.randrange(1, 1000)
        producer.begin_transaction()
        for topic, change in ((DEBITS, -amount), (CREDITS, amount)):
            producer.produce(topic, str(change), f"{worker} {number}", partition=random.randrange(WORKERS))
        producer.send_offsets_to_transaction([TopicPartition(ORDERS, worker, number + 1)], group, _LIMIT_S)
        producer.flush(_LIMIT_S)

    for number in itertools.count(first):
        if number >= ordered:
            orders.produce(ORDERS, str(number), partition=worker)
            orders.flush(_LIMIT_S)
        while random.random() < _ABORTED_SHARE:
            send(number)
            producer.abort_transaction(_LIMIT_S)
        send(number)
        producer.commit_transaction(_LIMIT_S)
        print(f"committed {number} {time.time_ns() // 10**6}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
