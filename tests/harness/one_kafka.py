"""Runs one Apache Kafka node, as a reference for responses."""

import os
import shutil
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

from harness.kafka import QUICK_JVM
from harness.local import run_directory
from harness.ports import free_block
from harness.process import Process
from harness.waiting import until

_STARTED = b"Kafka Server started"
_CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qk"


class OneKafka:
    """A Kafka node that runs for the duration of a `with` block."""

    def __init__(self, home: Path, extra: Mapping[str, str] | None = None, jvm_options: str = "") -> None:
        self._home, self._jvm_options = home, jvm_options
        self._root = run_directory("one-kafka")
        port = free_block(2)
        self.address = ("127.0.0.1", port)
        self.bootstrap = f"127.0.0.1:{port}"
        self._properties = self._root / "server.properties"
        self._properties.write_text(
            f"process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@127.0.0.1:{port + 1}\n"
            f"listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}\n"
            "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n"
            f"controller.listener.names=CONTROLLER\nlog.dirs={self._root / 'data'}\n"
            + "".join(f"{key}={value}\n" for key, value in (extra or {}).items())
        )
        self._process: Process | None = None

    def __enter__(self) -> "OneKafka":
        log = self._root / "log"
        log.unlink(missing_ok=True)
        environment = {**os.environ, **QUICK_JVM, "KAFKA_HEAP_OPTS": "-Xmx256M", "KAFKA_OPTS": self._jvm_options}
        environment["KAFKA_LOG4J_CONFIG"] = str(self._home / "config/server-log4j2.properties")
        format_it = [self._home / "bin/kafka-storage.sh", "format", "-t", _CLUSTER_ID, "-c", self._properties]
        if self._process is None:
            subprocess.run(format_it, env=environment, check=True, capture_output=True, timeout=60)
        self._process = Process.spawn([self._home / "bin/kafka-server-start.sh", self._properties], log, environment)
        try:
            until("Kafka has started", 90, lambda: _STARTED in log.read_bytes())
        except BaseException:
            self.__exit__()
            raise
        return self

    def restart(self) -> None:
        """Stops the node cleanly, and starts it with its data."""
        assert self._process is not None
        self._process.signal(signal.SIGTERM)
        self._process.wait(60)
        self.__enter__()

    def __exit__(self, *_: object) -> None:
        if self._process is not None:
            self._process.signal(signal.SIGKILL)
            self._process.wait(10)
        shutil.rmtree(self._root, ignore_errors=True)
