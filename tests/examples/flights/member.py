"""Run one member of the demo's consumer group until stdin is closed.

Each received record is appended to a file as a fixed-size entry, and to the verifier history if there is one.
"""

import argparse
import faulthandler
import json
import logging
import os
import struct
import sys
import threading
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from pathlib import Path

from kafka import BrokerConnection, ConsumerRebalanceListener, KafkaConsumer, TopicPartition
from kafka.errors import KafkaConnectionError

from harness.flights.data import row_of
from harness.history import Fields, History, place, polled

#: File entry layout: partition, offset, row number. Partition -1 marks a new assignment.
ENTRY = struct.Struct("<iqq")
ASSIGNED = -1
#: The environment variable with the TLS and SASL settings of the consumer, as JSON.
SECURITY_VARIABLE = "FLIGHTS_SECURITY"
#: A poll that takes this long prints the stacks of all threads.
_STUCK_S = 25


class _Marker(ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, assigned: threading.Event, history: History, process: str, group: str) -> None:
        self._assigned, self._history, self._process, self._group = assigned, history, process, group
        #: Partitions assigned or revoked since the previous poll.
        self.moved: list[dict[str, Fields]] = []

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        """Records the partitions as lost, because kafka-python does not distinguish revoked from lost."""
        self._own("lost", revoked)

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        """Records a new assignment, after which positions may rewind to the committed offsets."""
        self._assigned.set()
        self._own("assigned", assigned)

    def _own(self, change: str, partitions: Iterable[TopicPartition]) -> None:
        places = [place(partition.topic, partition.partition) for partition in partitions]
        self.moved += places
        self._history.note(self._process, "ownership", group=self._group, change=change, partitions=places)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--bootstrap", "--topic", "--group", "--file"):
        parser.add_argument(name, required=True)
    parser.add_argument("--history", default=os.devnull)
    arguments = parser.parse_args()
    logging.basicConfig(level=logging.CRITICAL)
    stop, assigned = threading.Event(), threading.Event()
    threading.Thread(target=_await_end_of_input, args=(stop,), daemon=True).start()
    survive_resets_before_tls()
    consumer = KafkaConsumer(
        bootstrap_servers=arguments.bootstrap.split(","), group_id=arguments.group, auto_offset_reset="earliest",
        enable_auto_commit=True, auto_commit_interval_ms=500, session_timeout_ms=10_000, heartbeat_interval_ms=1_000,
        reconnect_backoff_ms=50, reconnect_backoff_max_ms=500, retry_backoff_ms=50, metadata_max_age_ms=10_000,
        max_poll_records=2_000, **json.loads(os.environ.get(SECURITY_VARIABLE, "{}")),
    )
    _lock_logins(consumer._client._lock)
    process = Path(arguments.file).stem
    with open(arguments.file, "ab") as file, History(Path(arguments.history)) as history:
        marker = _Marker(assigned, history, process, arguments.group)
        history.note(process, "subscribe", topics=[arguments.topic], group=arguments.group)
        consumer.subscribe([arguments.topic], listener=marker)
        while not stop.is_set():
            faulthandler.dump_traceback_later(_STUCK_S)
            number = history.invoke(process, "poll")
            received = consumer.poll(timeout_ms=200)
            polls = [
                polled(p.topic, p.partition, [(record.offset, str(row_of(record.value))) for record in records])
                for p, records in received.items()
            ]
            history.ok(number, polls=polls, rebalanced=marker.moved)
            marker.moved = []
            if assigned.is_set():
                assigned.clear()
                file.write(ENTRY.pack(ASSIGNED, 0, 0))
            for partition, records in received.items():
                for record in records:
                    file.write(ENTRY.pack(partition.partition, record.offset, row_of(record.value)))
            file.flush()
        consumer.close()
        history.note(process, "crash-client")


def _lock_logins(lock: AbstractContextManager[object]) -> None:
    """Runs SASL logins under the client's lock. kafka-python 2.3 omits it and can freeze, also against Apache Kafka."""

    def locked(method: Callable[..., object]) -> Callable[..., object]:
        def call(*arguments: object) -> object:
            with lock:
                return method(*arguments)

        return call

    for name in ("connect", "_handle_sasl_handshake_response"):
        setattr(BrokerConnection, name, locked(getattr(BrokerConnection, name)))


def survive_resets_before_tls() -> None:
    """Makes kafka-python 2.3 reconnect, instead of raising, if a broker dies just before the TLS handshake."""
    wrap = BrokerConnection._wrap_ssl

    def wrap_or_close(connection: BrokerConnection) -> None:
        try:
            wrap(connection)
        except ConnectionError as error:
            connection.close(KafkaConnectionError(error))

    BrokerConnection._wrap_ssl = wrap_or_close


def _await_end_of_input(stop: threading.Event) -> None:
    sys.stdin.read()
    stop.set()


if __name__ == "__main__":
    main()
