"""Detects when a starting cluster first acknowledges a record."""

import threading
import time

from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka.admin import NewTopic

from harness import topics
from harness.cluster import Cluster


class Prober:
    """A thread that starts before the cluster and retries creating a topic and producing to it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self.acked_at: float | None = None

    def __enter__(self) -> "Prober":
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.join()

    def first_ack(self) -> float | None:
        """Returns the monotonic time of the first acknowledgement, or None if there has been none."""
        return self.acked_at

    def _run(self) -> None:
        bootstrap, topic = self._cluster.bootstrap, "startup"
        admin = topics.admin(bootstrap)
        while not self._stop.is_set():
            request = NewTopic(topic, 12, 3, config={"min.insync.replicas": "2"})
            try:
                admin.create_topics([request], request_timeout=1, operation_timeout=1)[topic].result(2)
                break
            except KafkaException as error:
                if error.args[0].code() == KafkaError.TOPIC_ALREADY_EXISTS:
                    break  # An earlier attempt succeeded after timing out.
            except TimeoutError:
                pass
            time.sleep(0.02)
        producer = Producer({
            "bootstrap.servers": bootstrap, "acks": "all", "linger.ms": 0, "retry.backoff.ms": 20,
            "retry.backoff.max.ms": 100, "log_level": 2, **topics.CLIENT,
        })
        while not self._stop.is_set() and self.acked_at is None:
            producer.produce(topic, b"first", on_delivery=self._on_delivery)
            producer.flush(5)

    def _on_delivery(self, error: object, _: object) -> None:
        if error is None:
            self.acked_at = time.monotonic()
