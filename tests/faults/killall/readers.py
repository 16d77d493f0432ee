"""librdkafka consumers that keep running through full cluster outages and must recover without a restart."""

import threading
from functools import partial

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from harness.threads import Threads
from harness.topics import CLIENT

#: Short timeouts, as in a client that is tuned for fast failover.
_SHORT_TIMEOUTS = {"socket.timeout.ms": 3000, "socket.connection.setup.timeout.ms": 1500}


class Readers(Threads):
    """Runs `count` consumers during a `with` block, each manually assigned to all partitions."""

    def __init__(self, bootstrap: str, topic: str, partitions: int, count: int) -> None:
        self._partitions = [TopicPartition(topic, number, OFFSET_BEGINNING) for number in range(partitions)]
        self._read = [0] * count
        super().__init__([partial(self._run, bootstrap, number) for number in range(count)], join_limit_s=10)

    def lagging(self, records: int) -> list[int]:
        """Returns the indexes of the consumers that have read fewer than `records` records."""
        return [number for number, read in enumerate(self._read) if read < records]

    def _run(self, bootstrap: str, number: int) -> None:
        consumer = Consumer({
            "bootstrap.servers": bootstrap, "group.id": f"reader-{number}", "enable.auto.commit": False,
            "auto.offset.reset": "error", "fetch.wait.max.ms": 200, "log_level": 2, **CLIENT, **_SHORT_TIMEOUTS,
        })
        consumer.assign(self._partitions)
        while not self.stopping.is_set():
            for message in consumer.consume(1000, 0.1):
                self._read[number] += message.error() is None
        # Close in the background, because `close` never returns on a stuck consumer.
        threading.Thread(target=consumer.close, daemon=True).start()
