"""Starts, cancels and awaits partition reassignments, through kafka-python or kafka-reassign-partitions."""

import json
import re
import time
from collections.abc import Mapping
from pathlib import Path
from tempfile import NamedTemporaryFile

from kafka.admin import KafkaAdminClient
from kafka.errors import KafkaError
from kafka.protocol.admin import AlterPartitionReassignmentsRequest_v0, ListPartitionReassignmentsRequest_v0

from harness import kafka, topics
from harness.cluster import Violation
from harness.waiting import LimitExceeded, until

#: Target replicas by partition.
Plan = Mapping[int, tuple[int, ...]]
_TIMEOUT_MS = 20_000


class Moves:
    """Manages the partition reassignments of one topic."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._bootstrap, self.topic = bootstrap, topic

    def alter(self, plan: Mapping[int, tuple[int, ...] | None]) -> dict[int, str]:
        """Starts reassignments, or cancels those whose replicas are None. Returns the errors by partition."""
        rows = [(partition, replicas and list(replicas), {}) for partition, replicas in plan.items()]
        request = AlterPartitionReassignmentsRequest_v0(_TIMEOUT_MS, [(self.topic, rows, {})], {})
        response = self._send(request)
        if response.error_code:
            raise Violation([f"reassigning {self.topic} failed with error {response.error_code}"])
        rejected = {}
        for _, partitions, *_ in response.responses:
            for partition, error, message, *_ in partitions:
                if error:
                    rejected[partition] = f"error {error}: {message}"
        return rejected

    def start(self, plan: Plan) -> float:
        """Starts reassignments, raising if any is rejected. Returns the monotonic start time."""
        began = time.monotonic()
        rejected = self.alter(plan)
        if rejected:
            raise Violation([f"reassigning {self.topic}-{number}: {why}" for number, why in rejected.items()])
        return began

    def in_progress(self) -> dict[int, tuple[list[int], list[int]]]:
        """Returns the (adding, removing) replicas of each ongoing reassignment."""
        response = self._send(ListPartitionReassignmentsRequest_v0(_TIMEOUT_MS, None, {}))
        return {
            partition: (list(adding), list(removing))
            for topic, partitions, *_ in response.topics if topic == self.topic
            for partition, _, adding, removing, *_ in partitions
        }

    def wait(self, limit_s: float, excluding: frozenset[int] = frozenset()) -> None:
        """Waits until all reassignments are complete, except those of the given partitions."""
        until(f"reassignment of {self.topic}", limit_s, lambda: not self.in_progress().keys() - excluding, poll_s=0.1)

    def replicas(self) -> dict[int, tuple[int, ...]]:
        """Returns the current replicas of each partition."""
        client = topics.admin(self._bootstrap)
        found = until(f"metadata of {self.topic}", 20, lambda: topics.describe(client, self.topic))
        return {number: partition.replicas for number, partition in sorted(found.items())}

    def check(self, plan: Plan, limit_s: float = 20) -> None:
        """Waits until the metadata shows exactly the planned replicas, in order."""
        def wrong() -> list[str]:
            now = self.replicas()
            return [
                f"{self.topic}-{number} has replicas {now.get(number)}, moved to {wanted}"
                for number, wanted in plan.items() if now.get(number) != wanted
            ]

        try:
            until("the planned replicas", limit_s, lambda: not wrong(), poll_s=0.2)
        except LimitExceeded as error:
            raise Violation([str(error), *wrong()]) from error

    def _send(self, request: object) -> object:
        def response() -> object | None:
            try:
                client = KafkaAdminClient(bootstrap_servers=self._bootstrap.split(","), request_timeout_ms=30_000)
            except KafkaError:
                return None  # The client tried a node that is down. Retry.
            try:
                return client.send_request(request)
            except KafkaError:
                return None
            finally:
                client.close()

        return until("a response", 30, response)


class Tool:
    """Wraps `kafka-reassign-partitions.sh`."""

    def __init__(self, home: Path, bootstrap: str) -> None:
        self._home, self._bootstrap = home, bootstrap

    def execute(self, topic: str, plan: Plan) -> str:
        """Starts the plan's reassignments."""
        return self._with_plan(topic, plan, "--execute")

    def verify(self, topic: str, plan: Plan) -> tuple[int, int]:
        """Returns the numbers of completed and incomplete reassignments in the plan."""
        output = self._with_plan(topic, plan, "--verify")
        complete = len(re.findall(r"Reassignment of partition \S+ is completed", output))
        return complete, len(plan) - complete

    def cancel(self, topic: str, plan: Plan) -> str:
        """Cancels the plan's ongoing reassignments."""
        return self._with_plan(topic, plan, "--cancel")

    def list(self) -> str:
        """Returns the tool's listing of ongoing reassignments."""
        return self._run("--list")

    def _with_plan(self, topic: str, plan: Plan, *arguments: str) -> str:
        partitions = [
            {"topic": topic, "partition": number, "replicas": list(replicas)} for number, replicas in plan.items()
        ]
        with NamedTemporaryFile("w", suffix=".json") as file:
            json.dump({"version": 1, "partitions": partitions}, file)
            file.flush()
            return self._run("--reassignment-json-file", file.name, *arguments)

    def _run(self, *arguments: str) -> str:
        return kafka.tool(
            self._home, "kafka-reassign-partitions.sh", "--bootstrap-server", self._bootstrap, *arguments
        )
