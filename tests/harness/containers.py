"""Runs the cluster of `deploy/docker-compose.yml`."""

import fcntl
import functools
import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

from harness import http
from harness.cluster import READY_LIMIT_S, STOP_LIMIT_S, Cluster
from harness.credentials import Credentials
from harness.local import cache_directory, run_directory
from harness.waiting import LimitExceeded, until

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
BASE_IMAGE = "ottla-base:bookworm"
IMAGE = "ottla:test"
_HTTP_PORT = 8080
_CREDENTIALS = "/etc/ottla/credentials"


def engine_missing() -> str | None:
    """Returns the reason why Docker Compose is unusable, or None if it works."""
    for command in (["docker", "info"], [*_compose(), "version"]):
        if shutil.which(command[0]) is None:
            return f"{command[0]} is not installed"
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        if done.returncode != 0:
            return f"{' '.join(command)}: {done.stderr.strip().splitlines()[-1:]}"
    return None


def base_image_missing() -> str | None:
    """Returns the reason why the base image is unavailable, or None if it exists or can be built."""
    exists = subprocess.run(["docker", "image", "inspect", BASE_IMAGE], capture_output=True, check=False)
    if exists.returncode == 0 or (os.geteuid() == 0 and shutil.which("debootstrap")):
        return None
    return f"building the image {BASE_IMAGE} needs root and debootstrap"


@functools.cache
def _lock_file() -> int:
    """Opens the lock file that serializes compose tests, which share one image tag and fixed ports."""
    return os.open(cache_directory() / "compose.lock", os.O_RDWR | os.O_CREAT, 0o644)


def make_base_image() -> None:
    """Makes a Debian base image unless it exists."""
    _run(["bash", str(DEPLOY / "make-base-image.sh"), BASE_IMAGE], limit_s=600, show=True)


def build_image(binary: Path) -> None:
    """Builds the runtime image from a locally built binary. The lock is held until a cluster closes."""
    fcntl.flock(_lock_file(), fcntl.LOCK_EX)
    make_base_image()
    _run(["bash", str(DEPLOY / "build-image.sh"), str(binary), IMAGE], limit_s=600)


class OttlaContainers(Cluster):
    """Three containers, reached from the host through the ports that the compose file publishes."""

    name = "Ottla (docker compose)"
    bootstrap = "localhost:9092,localhost:19092,localhost:29092"
    heal_limit_s = 90.0
    _file = "docker-compose.yml"

    def __init__(self) -> None:
        self.project = f"ottla-test-{os.getpid()}"
        services = sorted(self._compose("config", "--services").split())
        self._services = {int(re.sub(r"\D", "", name)): name for name in services if name.startswith("broker")}
        self.node_ids = self.broker_ids = tuple(self._services)
        self._containers: dict[int, str] = {}

    def start(self) -> None:
        self.began = time.monotonic()
        self._compose("up", "--detach")
        for node, service in self._services.items():
            self._containers[node] = self._compose("ps", "--quiet", service).strip()
        for node in self.node_ids:
            self.wait_ready(node)

    def add_services(self, file: Path) -> None:
        """Starts the services of a further compose file in the cluster's project."""
        self._compose("--file", str(file), "up", "--detach", "--no-recreate")

    def start_node(self, node: int) -> None:
        _run(["docker", "start", self._containers[node]])

    def kill(self, *nodes: int) -> float:
        now = time.monotonic()
        containers = [self._containers[node] for node in nodes]
        _run(["docker", "kill", "--signal", "KILL", *containers])
        _run(["docker", "wait", *containers])
        return now

    def stop(self, node: int, limit_s: float = STOP_LIMIT_S) -> None:
        _run(["docker", "stop", "--time", str(int(limit_s)), self._containers[node]], limit_s + 30)
        code = self.inspect(node)["State"]["ExitCode"]
        if code != 0:
            raise RuntimeError(f"node {node} exited with code {code} after docker stop")

    def is_running(self, node: int) -> bool:
        return bool(self.inspect(node)["State"]["Running"])

    def pause(self, node: int) -> None:
        _run(["docker", "pause", self._containers[node]])

    def resume(self, node: int) -> None:
        _run(["docker", "unpause", self._containers[node]])

    def is_paused(self, node: int) -> bool:
        return bool(self.inspect(node)["State"]["Paused"])

    def wait_ready(self, node: int, limit_s: float = READY_LIMIT_S) -> None:
        def ready() -> bool:
            if not self.inspect(node)["State"]["Running"]:
                raise LimitExceeded(f"the container of node {node} exited during startup")
            return http.is_serving(self.http(node))

        until(f"node {node} of {self.name} ready", limit_s, ready, poll_s=0.1)

    def active_controller(self) -> int | None:
        for node in self.node_ids:
            running = self.inspect(node)["State"]["Running"]
            if running and http.metric(self.http(node), http.ACTIVE_CONTROLLER) == 1:
                return node
        return None

    def rss_bytes(self, node: int) -> int:
        status = Path(f"/proc/{self.inspect(node)['State']['Pid']}/status").read_text()
        found = re.search(r"VmRSS:\s+(\d+)", status)
        return int(found[1]) * 1024 if found else 0

    def cpu_seconds(self) -> float:
        return 0.0  # CPU time is not measured in containers.

    def log_tail(self, node: int, lines: int) -> str:
        if node not in self._containers:
            return "(no container)"
        command = ["docker", "logs", "--tail", str(lines), self._containers[node]]
        done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        return done.stdout

    def close(self, failed: bool) -> None:
        try:
            if failed:
                kept = run_directory("compose")
                for node in self.node_ids:
                    (kept / f"node-{node}.log").write_text(self.log_tail(node, 1_000_000))
                print(f"---- logs kept in {kept}", file=sys.stderr)
            self._compose("down", "--volumes", "--remove-orphans", "--timeout", "1" if failed else "30", limit_s=180)
        finally:
            fcntl.flock(_lock_file(), fcntl.LOCK_UN)

    def http(self, node: int) -> tuple[str, int]:
        """Returns the node's HTTP address: the published port if there is one, otherwise the container's address."""
        network = self.inspect(node)["NetworkSettings"]
        published = network["Ports"].get(f"{_HTTP_PORT}/tcp")
        if published:
            return "127.0.0.1", int(published[0]["HostPort"])
        address = next(iter(network["Networks"].values()))["IPAddress"]
        return address, _HTTP_PORT

    def inspect(self, node: int) -> dict[str, Any]:
        """Returns the `docker inspect` output for the node's container."""
        found: list[dict[str, Any]] = json.loads(_run(["docker", "inspect", self._containers[node]]))
        return found[0]

    def _compose(self, *arguments: str, limit_s: float = 120) -> str:
        command = [*_compose(), "--file", str(DEPLOY / self._file), "--project-name", self.project]
        return _run([*command, *arguments], limit_s)


class SecuredContainers(OttlaContainers):
    """The cluster of the secured compose file. Starting it copies the generated client files to `credentials`."""

    name = "Ottla (docker compose, secured)"
    _file = "docker-compose.secure.yml"

    def __init__(self, credentials: Credentials) -> None:
        super().__init__()
        self._credentials = credentials

    def start(self) -> None:
        self.renew_certificate()
        for name in ("ca.pem", "librdkafka.properties"):
            text = self._compose("run", "--rm", "-T", "--entrypoint=cat", "credentials", f"{_CREDENTIALS}/{name}")
            (self._credentials.directory / name).write_text(text)
        http.TLS = self._credentials.context()
        super().start()

    def renew_certificate(self) -> None:
        """Runs the `credentials` service and saves the client settings that it prints."""
        self._credentials.admin.write_text(self._compose("run", "--rm", "-T", "credentials"))


def _compose() -> list[str]:
    plugin = subprocess.run(["docker", "compose", "version"], capture_output=True, check=False) if shutil.which(
        "docker"
    ) else None
    return ["docker", "compose"] if plugin and plugin.returncode == 0 else ["docker-compose"]


def _run(command: list[str], limit_s: float = 60, show: bool = False) -> str:
    environment = {**os.environ, "OTTLA_IMAGE": IMAGE, "OTTLA_BASE_IMAGE": BASE_IMAGE}
    output = None if show else subprocess.PIPE
    done = subprocess.run(
        command, stdout=output, stderr=output, text=True, timeout=limit_s, env=environment, check=False
    )
    if done.returncode != 0:
        print(f"{done.stdout or ''}{done.stderr or ''}", file=sys.stderr)
        raise RuntimeError(f"{' '.join(command)}: exit {done.returncode}")
    return done.stdout or ""
