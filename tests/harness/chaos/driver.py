"""Runs `ottla chaos` on the rig, and carries out its calls (`crates/tools/chaos/src/cluster/rig.rs`)."""

import json
import os
import socketserver
import subprocess
import tempfile
import threading
import time
import traceback
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import filterfalse
from pathlib import Path
from random import Random

from harness import topics
from harness.chaos import kinds
from harness.chaos.fault import FAULTS, Injection
from harness.chaos.names import PREFIX
from harness.chaos.rig import Rig, empty
from harness.history import History
from harness.waiting import until

__all__ = ["Driver", "kinds"]


class Driver:
    """Each public method but `run` and `abort` is one call. The history gets the times of the faults, for
    `lag-remains`.
    """

    def __init__(self, rig: Rig, history: History, seed: int) -> None:
        self._rig, self._cluster, self._history, self._random = rig, rig.cluster, history, Random(seed)
        self._pool = ThreadPoolExecutor()
        self._running: dict[tuple[str | int, ...], tuple[Injection, Future[None]]] = {}
        self._topics: tuple[str, ...] = ()
        self._process: subprocess.Popen[bytes] | None = None
        self.offers = [row for _, row in FAULTS.values()]
        #: The nodes that are not part of the cluster yet, or no longer.
        self.absent = set(filterfalse(self._cluster.is_running, self._cluster.node_ids))

    def run(self, directory: Path, options: Sequence[str]) -> int:
        """Returns the exit code of `ottla chaos`, which leaves its files in `directory` if it fails."""
        call = self._call

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                self.wfile.write(json.dumps(call(*json.loads(self.rfile.readline()))).encode())

        # The path of a socket must be short.
        with tempfile.TemporaryDirectory(dir="/tmp") as short, self._pool:
            socket, description = f"{short}/socket", directory / "rig.json"
            description.write_text(json.dumps({
                "socket": socket, "faults": self.offers,
                "controllers": [node.id for node in self._cluster.nodes.values() if node.is_controller],
                "nodes": {node: "{}:{}".format(*self._cluster.address(node)) for node in self._cluster.node_ids},
            }))
            with socketserver.ThreadingUnixStreamServer(socket, Handler) as server:
                threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
                try:
                    command = [str(self._rig.binary), "chaos", f"--rig={description}", "--unsafe", *options]
                    self._process = subprocess.Popen(command, env=os.environ | {"TMPDIR": str(directory)})
                    return self._process.wait()
                finally:
                    self.abort()
                    server.shutdown()
                    for act, _ in self._running.values():
                        act.ended.set()

    def abort(self) -> None:
        """Kills `ottla chaos` if it is running."""
        if self._process:
            self._process.kill()

    def state(self, node: int) -> object:
        if node in self.absent:
            return "absent"
        if self._cluster.is_running(node):
            return "frozen" if self._cluster.is_paused(node) else "running"
        lines = [line for line in self._cluster.log(node).splitlines() if "ERROR" in line or "panicked" in line]
        return {"exited": " | ".join(lines[-2:])[:400]}

    def halt(self, nodes: list[int], how: str) -> None:
        for node in nodes:
            self._note("down", node, "start")
        if how == "stop":
            list(self._pool.map(self._cluster.stop, nodes))
        else:
            (self._cluster.kill if how == "kill" else self._rig.cut_power)(*nodes)

    def start(self, node: int) -> None:
        """After an outage of all nodes, they start in a random order and with delays."""
        if not any(map(self._cluster.is_running, self._cluster.node_ids)):
            time.sleep(self._random.choice((0.0, 0.0, 0.5, 3.0)))
        self._cluster.restart(node)
        self._note("down", node, "stop")

    def freeze(self, node: int, is_frozen: bool) -> None:
        self._note("frozen", node, "start" if is_frozen else "stop")
        (self._cluster.pause if is_frozen else self._cluster.resume)(node)
        until(f"node {node} to react to the signal", 10, lambda: self._cluster.is_paused(node) == is_frozen)

    def wipe(self, node: int) -> None:
        """Empties the log directory, the metadata directory, or both."""
        disks = self._rig.disks[node]
        for disk in self._random.choice(((disks.log,), (disks.metadata,), (disks.log, disks.metadata))):
            empty(disk.path)

    def begin(self, name: str, nodes: list[int], seconds: float) -> None:
        act = Injection(self._rig, Random(self._random.random()), tuple(nodes), self._topics, seconds)
        self._note(name, nodes[0], "start")
        self._running[name, *nodes] = act, self._pool.submit(FAULTS[name][0], act)

    def end(self, name: str, nodes: list[int]) -> str | None:
        act, injecting = self._running.pop((name, *nodes))
        act.ended.set()
        injecting.result()
        self._note(name, nodes[0], "stop")
        return "; ".join(act.evidence) or None

    def panics(self) -> list[str]:
        lines = ((node, line) for node in self._cluster.node_ids for line in self._cluster.log(node).splitlines())
        return [f"node {node}: {line[:300]}" for node, line in lines if "panicked at" in line][:15]

    def _call(self, name: str, *arguments: object) -> dict[str, object]:
        try:
            # Ask before the first fault takes effect. By then `ottla chaos` has created its topics.
            if name != "state" and not self._topics:
                self._topics = self._workload_topics()
            return {"Ok": getattr(self, name)(*arguments)}
        except Exception as error:  # `ottla chaos` reports it.
            traceback.print_exc()
            return {"Err": f"{type(error).__name__}: {error}"}

    def _workload_topics(self) -> tuple[str, ...]:
        client = topics.admin(self._cluster.bootstrap)
        names = until("the topics", 30, lambda: topics.describe_all(client))
        # A probe topic lasts for one round only.
        lasting = (name for name in names if not name.endswith("-probe"))
        return tuple(sorted(name for name in lasting if not name.startswith(("_", PREFIX))))

    def _note(self, name: str, node: int, phase: str) -> None:
        self._history.note("rig", "fault", fault=name, target=f"node {node}", phase=phase)
