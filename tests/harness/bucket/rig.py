"""Clusters that share one store: starting, destroying and restoring them, and the store's restore points."""

import re
import shutil
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import pytest

from harness import waiting
from harness.cli import Cli, CommandResult
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.protocol import queues
from harness.protocol.brokers import LIMIT_S, Brokers
from harness.stores import Store

T = TypeVar("T")
INTERVAL_MS = 500
#: Server properties that make uploads, retention and compaction prompt.
SETTINGS = queues.SETTINGS | {"remote.log.manager.task.interval.ms": "100", "log.retention.check.interval.ms": "500"}
HOLD = "ottla.restore.retention.hold"
BACKUP = {"ottla.backup.interval.ms": str(INTERVAL_MS)}


def on(*kinds: str) -> pytest.MarkDecorator:
    """Runs a test once on each of these kinds of object store."""
    return pytest.mark.parametrize("store", kinds, indirect=True)


def until(label: str, condition: Callable[[], T | None]) -> T:
    """Waits for a truthy result of `condition`."""
    return waiting.until(label, LIMIT_S, condition, poll_s=0.1)


class Point(NamedTuple):
    """A complete restore point."""

    name: str
    era: int
    time_ms: int


class Site(Brokers):
    """One cluster, with its command line, logs and metrics."""

    cluster: OttlaProcesses

    def __init__(self, cluster: OttlaProcesses) -> None:
        super().__init__(cluster)
        self.bootstrap = cluster.bootstrap

    @property
    def cli(self) -> Cli:
        """Runs `ottla` commands against the cluster."""
        return self.cluster.cli

    def health(self) -> str:
        """Returns the output of `ottla cluster health`."""
        return self.cli.attempt("cluster health").all

    def kill(self) -> None:
        """Kills all nodes."""
        self.cluster.kill(*self.cluster.node_ids)

    def crash(self) -> None:
        """Kills all nodes and starts them again, which also empties their caches."""
        self.kill()
        self.cluster.start()

    def destroy(self) -> None:
        """Kills all nodes and deletes their disks."""
        self.kill()
        for node in self.cluster.node_ids:
            shutil.rmtree(self.cluster.data_dir(node))


class Rig:
    """Creates clusters with empty disks and new addresses. `layout` is passed to `OttlaProcesses`."""

    def __init__(self, binary: Path, store: Store, stack: ExitStack, session: pytest.Session) -> None:
        self.store, self._binary, self._stack, self._session = store, binary, stack, session

    def start(self, extra: Mapping[str, str | None] | None = None, **layout: Any) -> Site:
        """Starts a cluster on the store. A key whose value is None stays unset."""
        return Site(self._stack.enter_context(running(self._create(extra, **layout), self._session)))

    def define(self, extra: Mapping[str, str | None] | None = None, **layout: Any) -> OttlaProcesses:
        """Like `start`, but starts no node."""
        cluster, failures = self._create(extra, **layout), self._session.testsfailed
        self._stack.callback(lambda: cluster.close(failed=self._session.testsfailed > failures))
        return cluster

    def restoring(self, mode: str = "takeover", point: Point | None = None) -> dict[str, str]:
        """Returns the server properties that restore from a restore point, by default the newest."""
        time = {"ottla.restore.time": str(point.time_ms)} if point else {}
        return BACKUP | {"ottla.restore.url": self.store.url, "ottla.restore.mode": mode, HOLD: "false"} | time

    def refusal(self, extra: Mapping[str, str] | None = None) -> str:
        """Starts a cluster of one node, which must exit with an error, and returns its log."""
        cluster = self.define(extra, brokers=1)
        cluster.start_node(1)
        assert cluster.wait_for_exit(1, LIMIT_S) != 0
        return cluster.log(1)

    def points(self) -> list[Point]:
        """Returns the complete restore points, oldest first."""
        names = (name for name in self.store.names("points/") if name.endswith("-complete"))
        fields = ((name, *name.removeprefix("points/").split("-")) for name in names)
        return [Point(name, int(number) >> 44, int(time)) for name, number, time, _ in fields]

    def next_point(self, count: int = 2) -> Point:
        """Waits for `count` more complete restore points and returns the newest.

        The second new restore point contains everything written before this call.
        """
        known, new = set(self.points()), set()
        until(f"{count} more restore points", lambda: new.update(set(self.points()) - known) or len(new) >= count)
        return max(new)

    def backup(self, line: str, code: int = 0) -> CommandResult:
        """Runs `ottla backup LINE` on the store, without a cluster, and expects this exit code."""
        env = {"OTTLA_REMOTE_STORAGE_OPTIONS": self.store.options} if self.store.options else {}
        return Cli(self._binary, env=env).run(f"backup {line} --url", self.store.url, code=code)

    def _create(self, extra: Mapping[str, str | None] | None, **layout: Any) -> OttlaProcesses:
        settings = SETTINGS | self.store.settings | dict(extra or {})
        return OttlaProcesses(self._binary, extra={k: v for k, v in settings.items() if v is not None}, **layout)


def accept_disks(rig: Rig, site: Site) -> None:
    """Deletes from the bucket the heartbeat object that the health report names, and waits for a healthy cluster."""
    name = until("the complaint", lambda: re.search(r"heartbeats/[\w.-]+", site.health()))[0]
    rig.store.delete(name)
    site.cli.run("cluster health --wait 1m")
