"""Polls every node's broker list while the nodes are killed and restarted."""

import threading
from types import TracebackType

from harness import raw


class Witness:
    """Records Metadata responses in which a broker omits itself, for the duration of a `with` block.

    Such a response makes clients drop that broker, and some librdkafka consumers never recover.
    """

    def __init__(self, bootstrap: str, topic: str) -> None:
        self._over = threading.Event()
        #: One message for each response in which a broker omitted itself.
        self.missing: list[str] = []
        self.answers = 0
        nodes = [(host, int(port)) for host, _, port in (each.rpartition(":") for each in bootstrap.split(","))]
        self._threads = [threading.Thread(target=self._run, args=(node, topic), daemon=True) for node in nodes]

    def __enter__(self) -> "Witness":
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, _: TracebackType | None) -> None:
        self._over.set()
        for thread in self._threads:
            thread.join(10)

    def _run(self, node: tuple[str, int], topic: str) -> None:
        while not self._over.wait(0.005):
            try:
                with raw.RawConnection(node, 1.0) as connection:
                    while not self._over.wait(0.005):
                        connection.send(raw.METADATA, 4, raw.metadata(topic))
                        answer = connection.receive(2.0)
                        if answer is None:
                            break
                        self._look(node, raw.brokers(answer))
            except OSError:
                pass  # The node is down.

    def _look(self, node: tuple[str, int], named: dict[int, tuple[str | None, int]]) -> None:
        self.answers += 1
        if node[1] not in (port for _, port in named.values()):
            self.missing.append(f"{node[0]}:{node[1]} lists brokers {sorted(named)} but not itself")
