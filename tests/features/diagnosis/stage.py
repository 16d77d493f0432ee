"""Runs the applications and the producer of one scenario, whose topic and group have the scenario's name."""

import signal
import sys
import threading
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Producer

from harness import topics
from harness.clients import java
from harness.cluster import Cluster
from harness.process import Process

_HERE = Path(__file__).parent
POISON_OFFSET = 40


class Stage:
    def __init__(self, cluster: Cluster, name: str, logs: Path) -> None:
        self.cluster, self.name, self.cli = cluster, name, cluster.cli
        self.stopped = threading.Event()
        self._logs = logs
        self._processes: list[Process] = []
        self._threads: list[threading.Thread] = []

    def topic(self, partitions: int = 1, records: int = 2000) -> None:
        """Creates the topic. The first partition has a record with the value `poison`."""
        topics.create(self.cluster.bootstrap, self.name, partitions)
        producer = self.producer()
        for index in range(records):
            value = b"poison" if index == POISON_OFFSET * partitions else b"x" * 100
            producer.produce(self.name, value, partition=index % partitions)
        assert producer.flush(30) == 0

    def producer(self, **settings: str) -> Producer:
        return Producer({"bootstrap.servers": self.cluster.bootstrap, "linger.ms": 50} | _dotted(settings))

    def feed(self, partitions: list[int]) -> None:
        """Writes a record to each of these partitions every half second."""
        producer = self.producer()

        def write() -> None:
            for partition in partitions:
                producer.produce(self.name, b"x", partition=partition)
            producer.poll(0)

        self.repeat(write, 0.5)

    def start(self, library: str, **options: object) -> Process:
        """Starts an application with its library's default client id. Double underscores stand for dots."""
        defaults = {"topic": self.name, "bootstrap.servers": self.cluster.bootstrap, "group.id": self.name}
        if "share" not in options:
            defaults["auto.offset.reset"] = "earliest"
        arguments = [f"{key}={value}" for key, value in (defaults | _dotted(options)).items()]
        if library == "java":
            program = java.command("Application", _HERE / "jvm", ["-Xmx64m"])
        else:
            program = [sys.executable, str(_HERE / "application.py"), library]
        process = Process.spawn(program + arguments, self._logs / f"{self.name}-{len(self._processes)}.log")
        self._processes.append(process)
        return process

    def supervise(self, library: str, pause_s: float = 1, **options: object) -> None:
        """Starts the application again whenever it has ended."""

        def run() -> None:
            process = self.start(library, **options)
            while process.alive and not self.stopped.wait(0.2):
                pass

        self.repeat(run, pause_s)

    def repeat(self, action: Callable[[], object], pause_s: float, delay_s: float = 0) -> None:
        def run() -> None:
            wait_s = delay_s
            while not self.stopped.wait(wait_s):
                action()
                wait_s = pause_s

        self._threads.append(threading.Thread(target=run))
        self._threads[-1].start()

    def close(self) -> None:
        self.stopped.set()
        for thread in self._threads:
            thread.join()
        for process in self._processes:
            if process.alive:
                process.signal(signal.SIGKILL)
                process.wait(10)


def _dotted(options: dict) -> dict:
    return {key.replace("__", "."): value for key, value in options.items()}
