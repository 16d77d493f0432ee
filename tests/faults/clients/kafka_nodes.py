"""Runs Apache Kafka from the files and launch options of Ottla's nodes, so that a rig can hold either."""

import os
import shutil

from harness import raw
from harness.cluster import READY_LIMIT_S
from harness.kafka import QUICK_JVM, format_storage, kafka_home
from harness.ottla import OttlaProcesses
from harness.process import Process
from harness.requests import only_partition


class KafkaProcesses(OttlaProcesses):
    """Combined nodes of the Kafka in KAFKA_HOME."""

    name = "Apache Kafka"
    clean_exits = (0, 143)

    def start_node(self, node: int) -> None:
        home, launch, data = kafka_home(), self.launch[node], self.data_dir(node)
        if not (data / "meta.properties").exists():
            # Kafka refuses a log directory that holds anything else.
            shutil.rmtree(data / "lost+found", ignore_errors=True)
            format_storage(home, self.config_path(node))
            os.sync()  # The tool does not sync all of its files.
        environment = {**os.environ, **launch.env, **QUICK_JVM, "KAFKA_HEAP_OPTS": "-Xmx384M"}
        environment["KAFKA_LOG4J_CONFIG"] = str(home / "config/server-log4j2.properties")
        command = [*launch.prefix, home / "bin/kafka-server-start.sh", self.config_path(node)]
        self._processes[node] = Process.spawn(command, self.log_path(node), environment)

    def wait_ready(self, node: int, limit_s: float = 3 * READY_LIMIT_S) -> None:
        super().wait_ready(node, limit_s)

    def is_serving(self, node: int) -> bool:
        return raw.try_call(self.address(node), "ApiVersions", 0) is not None

    def active_controller(self) -> int | None:
        address = self.address(1)
        topics = [{"TopicName": "__cluster_metadata", "Partitions": [{}]}]
        response = raw.try_call(address, "DescribeQuorum", 2, Topics=topics)
        return only_partition(response)["LeaderId"] if response else None
