"""A consumer with a selectable mistake, on librdkafka or kafka-python. `jvm/Application.java` is the same in Java.

Usage: `python application.py LIBRARY KEY=VALUE...`. A key with a dot is a client setting; the others are in `Behavior`.
"""

import os
import signal
import sys
import time
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Behavior:
    topic: str
    #: `auto`, `never`, or the number of records after which it commits.
    commit: str = "auto"
    #: Seconds for each record.
    work: str = "0"
    #: What happens at a record whose value is `poison`: `hang`, `exit` or `raise`, which closes the consumer.
    poison: str = ""
    #: `all` pauses every assigned partition. `first` pauses partition 0 once it has had a record; librdkafka only.
    pause: str = ""
    #: The offset at which it starts instead of the committed one.
    seek: str = ""
    #: Seconds after its first assignment at which it closes.
    run: str = "inf"


class Librdkafka:
    def __init__(self, settings: dict[str, str], behavior: Behavior) -> None:
        from confluent_kafka import Consumer

        def on_assign(consumer: Any, partitions: list[Any]) -> None:
            self.assigned_at = self.assigned_at or time.monotonic()
            for partition in partitions if behavior.seek else []:
                partition.offset = int(behavior.seek)
            if behavior.seek or behavior.pause == "all":
                consumer.assign(partitions)
            if behavior.pause == "all":
                consumer.pause(partitions)

        self.assigned_at = 0.0
        self.behavior = behavior
        self.consumer = Consumer(settings | {"enable.auto.commit": behavior.commit == "auto"})
        self.consumer.subscribe([behavior.topic], on_assign=on_assign)

    def poll(self) -> bytes | None:
        message = self.consumer.poll(0.5)
        if message is None or message.error():
            return None
        if self.behavior.pause == "first" and message.partition() == 0:
            self.consumer.pause([each for each in self.consumer.assignment() if each.partition == 0])
        return message.value()

    def commit(self) -> None:
        from confluent_kafka import KafkaException

        try:
            self.consumer.commit(asynchronous=False)
        except KafkaException as error:
            print(error)


class KafkaPython:
    def __init__(self, settings: dict[str, str], behavior: Behavior) -> None:
        from kafka import ConsumerRebalanceListener, KafkaConsumer

        class Listener(ConsumerRebalanceListener):
            def on_partitions_revoked(self, revoked: Any) -> None:
                pass

            def on_partitions_assigned(self, assigned: Any) -> None:
                # After the first poll it would be too late: that may already have fetched.
                if behavior.pause:
                    consumer.pause(*assigned)

        options = {key.replace(".", "_"): int(value) if value.isdigit() else value for key, value in settings.items()}
        self.assigned_at = 0.0
        self.behavior = behavior
        self.consumer = consumer = KafkaConsumer(enable_auto_commit=behavior.commit == "auto", **options)
        consumer.subscribe([behavior.topic], listener=Listener())

    def poll(self) -> bytes | None:
        batches = self.consumer.poll(500, max_records=1)
        if self.consumer.assignment():
            self.assigned_at = self.assigned_at or time.monotonic()
        return next((records[0].value for records in batches.values()), None)

    def commit(self) -> None:
        from kafka.errors import KafkaError

        try:
            self.consumer.commit()
        except KafkaError as error:
            print(error)


def main(library: str, *arguments: str) -> None:
    options = dict(argument.split("=", 1) for argument in arguments)
    behavior = Behavior(**{key: value for key, value in options.items() if "." not in key})
    settings = {key: value for key, value in options.items() if "." in key}
    client = {"librdkafka": Librdkafka, "kafka-python": KafkaPython}[library](settings, behavior)
    handled = 0
    try:
        while not client.assigned_at or time.monotonic() < client.assigned_at + float(behavior.run):
            if (value := client.poll()) is None:
                continue
            match behavior.poison if value == b"poison" else "":
                case "hang":
                    time.sleep(3600)
                case "exit":
                    os._exit(1)
                case "raise":
                    raise ValueError(value)
            time.sleep(float(behavior.work))
            handled += 1
            if behavior.commit.isdigit() and handled % int(behavior.commit) == 0:
                client.commit()
    finally:
        client.consumer.close()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    main(*sys.argv[1:])
