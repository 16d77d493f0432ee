"""An HTTP proxy between nodes and an S3 server, which counts requests and injects faults."""

import math
import re
import threading
from collections import Counter
from contextlib import suppress
from enum import Enum, auto
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self

from harness.ports import free_block
from harness.stores import Server

SLOW_S = 1.0
_NOT_FORWARDED = {"authorization", "connection", "content-length", "transfer-encoding", "expect", "user-agent"}


class Fault(Enum):
    """What happens to a request."""

    #: The connection closes, and the server sees nothing.
    DOWN = auto()
    #: The answer is 503, and the server sees nothing.
    UNAVAILABLE = auto()
    #: The answer is 200, but the server sees nothing.
    DROPPED = auto()
    #: The server executes it, and the answer comes `SLOW_S` later.
    SLOW = auto()
    #: The server executes it, and the answer waits for `heal`.
    HELD = auto()
    #: The server executes it, and the connection closes.
    LOST_REPLY = auto()
    #: The server gets it without If-None-Match.
    UNCONDITIONAL = auto()
    #: The answer has a version id, as from a bucket with versioning.
    VERSIONED = auto()


class StoreProxy(ThreadingHTTPServer):
    """Signs each request anew, so that it can change headers. As a context manager, serves on `port`."""

    request_queue_size = 128

    def __init__(self, upstream: Server) -> None:
        self.upstream, self.port = upstream, free_block(1)
        super().__init__(("127.0.0.1", self.port), _Handler)
        #: The number of requests by method.
        self.requests: Counter[str] = Counter()
        #: The number of requests that met the last injected fault.
        self.hits = 0
        self._lock, self._healed = threading.Lock(), threading.Event()
        self._fault, self._matching, self._times = None, "", 0.0

    def inject(self, fault: Fault, matching: str = "", times: float = math.inf) -> None:
        """Applies `fault` to the next `times` requests in whose "METHOD path" the regular expression is found."""
        with self._lock:
            self._healed.set()
            self._fault, self._matching, self._times = fault, matching, times
            self.hits, self._healed = 0, threading.Event()

    def heal(self) -> None:
        """Ends the fault, and releases the answers that it delays."""
        with self._lock:
            self._fault = None
            self._healed.set()

    def admit(self, method: str, path: str) -> tuple[Fault | None, threading.Event]:
        """Counts a request. Returns its fault, and the event that ends the fault."""
        with self._lock:
            self.requests[method] += 1
            hit = bool(self._fault and self.hits < self._times and re.search(self._matching, f"{method} {path}"))
            self.hits += hit
            return self._fault if hit else None, self._healed

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.heal()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True
    server: StoreProxy

    def handle(self) -> None:
        with suppress(OSError):  # Tests kill nodes in the middle of requests.
            super().handle()

    def log_message(self, *_: object) -> None:
        pass

    def _serve(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        body = self.rfile.read(length)
        fault, healed = self.server.admit(self.command, self.path)
        if fault is Fault.DOWN or len(body) < length:
            self.close_connection = True
        elif fault is Fault.UNAVAILABLE:
            self._answer(503, {}, b"<Error><Code>SlowDown</Code></Error>")
        elif fault is Fault.DROPPED:
            self._answer(200, {"etag": '"0"'}, b"")
        else:
            self._forward(body, fault, healed)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _serve

    def _forward(self, body: bytes, fault: Fault | None, healed: threading.Event) -> None:
        omitted = _NOT_FORWARDED | ({"if-none-match"} if fault is Fault.UNCONDITIONAL else set())
        headers = {name: value for name, value in self.headers.items() if name.lower() not in omitted}
        with self.server.upstream.open(self.command, self.path, body, headers) as response:
            content = response.read()
        if fault in (Fault.SLOW, Fault.HELD):
            healed.wait(SLOW_S if fault is Fault.SLOW else None)
        if fault is Fault.LOST_REPLY:
            self.close_connection = True
        else:
            version = {"x-amz-version-id": "3HL4kqtJ"} if fault is Fault.VERSIONED else {}
            received = {name.lower(): value for name, value in response.getheaders()}
            self._answer(response.status, received | version, content)

    def _answer(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response_only(status)
        for name, value in ({"content-length": str(len(content))} | headers).items():
            if name not in ("connection", "transfer-encoding"):
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)
