"""Polls every node's broker list while the nodes are killed and restarted."""


from functools import partial

from harness import requests
from harness.codec import Client, Message
from harness.threads import Threads


class Witness(Threads):
    """Records Metadata responses in which a broker omits itself, for the duration of a `with` block.

    Such a response makes clients drop that broker, and some librdkafka consumers never recover.
    """

    def __init__(self, bootstrap: str, topic: str) -> None:
        #: One message for each response in which a broker omitted itself.
        self.missing: list[str] = []
        self.responses = 0
        nodes = [(host, int(port)) for host, _, port in (each.rpartition(":") for each in bootstrap.split(","))]
        super().__init__([partial(self._run, node, topic) for node in nodes], join_limit_s=10)

    def _run(self, node: tuple[str, int], topic: str) -> None:
        while not self.stopping.wait(0.005):
            try:
                with Client(node, limit_s=2) as client:
                    while not self.stopping.wait(0.005):
                        self._check(node, client.call("Metadata", 4, **requests.metadata(topic)))
            except OSError:
                pass  # The node is down.

    def _check(self, node: tuple[str, int], response: Message) -> None:
        named = {row["NodeId"]: row["Port"] for row in response["Brokers"]}
        self.responses += 1
        if node[1] not in named.values():
            self.missing.append(f"{node[0]}:{node[1]} lists brokers {sorted(named)} but not itself")
