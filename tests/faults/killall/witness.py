"""Polls every node's broker list while the nodes are killed and restarted."""

import threading
from types import TracebackType

from harness import requests
from harness.codec import Client, Message


class Witness:
    """Records Metadata responses in which a broker omits itself, for the duration of a `with` block.

    Such a response makes clients drop that broker, and some librdkafka consumers never recover.
    """

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._stopping = threading.Event()
        #: One message for each response in which a broker omitted itself.
        self.missing: list[str] = []
        self.responses = 0
        nodes = [(host, int(port)) for host, _, port in (each.rpartition(":") for each in bootstrap.split(","))]
        self._threads = [threading.Thread(target=self._run, args=(node, topic), daemon=True) for node in nodes]

    def __enter__(self) -> "Witness":
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join(10)

    def _run(self, node: tuple[str, int], topic: str) -> None:
        while not self._stopping.wait(0.005):
            try:
                with Client(node, limit_s=2) as client:
                    while not self._stopping.wait(0.005):
                        self._check(node, client.call("Metadata", 4, **requests.metadata(topic)))
            except OSError:
                pass  # The node is down.

    def _check(self, node: tuple[str, int], response: Message) -> None:
        named = {row["NodeId"]: row["Port"] for row in response["Brokers"]}
        self.responses += 1
        if node[1] not in named.values():
            self.missing.append(f"{node[0]}:{node[1]} lists brokers {sorted(named)} but not itself")
