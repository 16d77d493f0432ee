"""Runs clients in the background of a test."""

import threading
from collections.abc import Callable, Iterable
from typing import Self


class Threads:
    """Runs each task in a thread during a `with` block. A task must return soon after `stopping` is set.

    With a `join_limit_s`, a thread that takes longer is abandoned.
    """

    def __init__(self, tasks: Iterable[Callable[[], None]], join_limit_s: float | None = None) -> None:
        self.stopping = threading.Event()
        self._join_limit_s = join_limit_s
        self._threads = [threading.Thread(target=task, name=type(self).__name__, daemon=True) for task in tasks]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        for thread in self._threads:
            thread.join(self._join_limit_s)
