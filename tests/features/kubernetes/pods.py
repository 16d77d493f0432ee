"""Stands in for the kubelet, DNS and volumes: runs the pods of one namespace as local processes.

Each pod gets a new address in a network namespace, and a read-only root with this machine's /usr, the binary under
test and its volumes. Its command, environment, user, probes and preStop hook come from the API server.
"""

import base64
import itertools
import os
import re
import shlex
import signal
import subprocess
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from pathlib import Path
from ssl import CERT_NONE, PROTOCOL_TLS_CLIENT, SSLContext
from typing import Any
from urllib.error import HTTPError

from features.kubernetes.control_plane import Release
from harness.network import Network, run
from harness.process import Process

#: The annotation of a service whose value resolves to the service's pod.
EXTERNAL_NAME = "example.com/hostname"
HOST_IP = "192.0.2.7"
_POLL_S = 0.5
_ADDRESSES = range(1, 17)
_PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Pods:
    """Follows the API server until `close`. Needs private network and mount namespaces."""

    def __init__(self, release: Release, binary: Path, directory: Path) -> None:
        self.release, self.binary, self.directory = release, binary, directory
        self.network, self._slots = Network(_ADDRESSES), itertools.cycle(_ADDRESSES)
        #: The existing pods that have a node, by name.
        self.running: dict[str, Pod] = {}
        #: The names of pods whose container must not start.
        self.held: set[str] = set()
        #: For each SIGTERM, the pod and the other brokers that were not ready.
        self.stops: list[tuple[str, list[str]]] = []
        self.errors: list[str] = []
        self.closing = threading.Event()
        self._threads: list[threading.Thread] = []
        (directory / "root").mkdir()
        (directory / "nsswitch.conf").write_text("hosts: files\n")
        (directory / "hosts").write_text("127.0.0.1 localhost\n")
        run("mount", "--bind", str(directory / "hosts"), "/etc/hosts")
        self._start(self._follow)

    def close(self) -> None:
        """Kills all containers."""
        self.closing.set()
        for thread in self._threads:
            thread.join()

    def log(self, name: str) -> str:
        """Returns the output of the containers and hooks of all pods that had this name."""
        path = self.directory / f"{name}.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def _start(self, work: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                work()
            except Exception:
                self.errors.append(traceback.format_exc())

        self._threads.append(threading.Thread(target=guarded))
        self._threads[-1].start()

    def _follow(self) -> None:
        seen: dict[str, Pod] = {}
        while not self.closing.wait(_POLL_S):
            running = {}
            for item in self.release.request("GET", "pods")["items"]:
                uid = item["metadata"]["uid"]
                if uid not in seen and "nodeName" in item["spec"]:
                    used = {pod.slot for pod in seen.values() if not pod.is_gone}
                    seen[uid] = Pod(self, item, next(slot for slot in self._slots if slot not in used))
                    self._start(seen[uid].live)
                if uid in seen:
                    seen[uid].metadata = item["metadata"]
                    running[seen[uid].name] = seen[uid]
            self.running = running
            self._publish()

    def _publish(self) -> None:
        """Resolves each service straight to its pods."""
        lines = ["127.0.0.1 localhost"]
        for service, pod in itertools.product(self.release.request("GET", "services")["items"], self.running.values()):
            spec, metadata = service["spec"], service["metadata"]
            is_selected = spec["selector"].items() <= pod.metadata["labels"].items()
            if is_selected and (pod.is_ready or spec.get("publishNotReadyAddresses")):
                names = [f"{metadata['name']}.{self.release.namespace}.svc.cluster.local"]
                if pod.spec.get("subdomain") == metadata["name"]:
                    names.append(f"{pod.spec['hostname']}.{names[0]}")
                names.append(metadata.get("annotations", {}).get(EXTERNAL_NAME, ""))
                lines.append(" ".join([pod.address, *names]))
        with (self.directory / "hosts").open("r+") as hosts:  # One write, and no truncation that a reader could see.
            hosts.write("\n".join(lines).ljust(4096, "\n"))


class Pod:
    """A pod with one container."""

    def __init__(self, pods: Pods, item: dict[str, Any], slot: int) -> None:
        self.metadata, self.spec, self.slot = item["metadata"], item["spec"], slot
        self.name, self.address = self.metadata["name"], pods.network.hosts[slot]
        self.is_ready = self.is_gone = False
        self.process: Process | None = None
        self._pods, self._release = pods, pods.release
        (self._container,) = self.spec["containers"]
        self._log = pods.directory / f"{self.metadata['labels'].get('job-name', self.name)}.log"
        self._prefix: list[str] = []
        self._env = {"PATH": _PATH}

    def execute(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a command as `kubectl exec` would."""
        return subprocess.run(
            [*self._prefix, *shlex.split(command)], env=self._env, stdin=subprocess.DEVNULL, capture_output=True,
            text=True, check=False, timeout=200,
        )

    def live(self) -> None:
        """Runs the container, again if the restart policy says so, until the pod is deleted."""
        self._prepare()
        self._pods.network.run_in(self.slot, "ip", "link", "set", "eth0", "up")
        try:
            while self._is_wanted():
                if self.name not in self._pods.held:
                    self._run_container()
                    if self.spec["restartPolicy"] == "Never":
                        self._report("Succeeded" if self._terminate() == 0 else "Failed", False)
                        break
                self._pods.closing.wait(1)
            while self._is_wanted() and self._pods.running.get(self.name) is self:
                self._pods.closing.wait(_POLL_S)
            if not self._pods.closing.is_set():
                self._terminate()
                self._pods.network.run_in(self.slot, "ip", "link", "set", "eth0", "down")
                with suppress(HTTPError):  # The API server removes a finished pod by itself.
                    options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
                    self._release.request("DELETE", f"pods/{self.name}", options)
        finally:
            self.is_gone, self.is_ready = True, False
            if self.process:
                self.process.signal(signal.SIGKILL)

    def _is_wanted(self) -> bool:
        return "deletionTimestamp" not in self.metadata and not self._pods.closing.is_set()

    def _run_container(self) -> None:
        self.process = self._spawn([self._expand(part) for part in self._container["command"]])
        self._report("Running", False)
        is_live = False
        while self._is_wanted() and self.process.alive:
            if "readinessProbe" in self._container and self._probe("readinessProbe") != self.is_ready:
                self._report("Running", not self.is_ready)
            if self.is_ready and not is_live:
                is_live = self._probe("livenessProbe")
                assert is_live or not self.process.alive, f"{self.name} is ready, but fails its liveness probe"
            self._pods.closing.wait(_POLL_S)
        if not self.process.alive:
            self._report("Running", False)

    def _terminate(self) -> int | None:
        """Runs the preStop hook, sends SIGTERM and returns the exit code. Exceeding the grace period is an error."""
        deadline = time.monotonic() + self.spec["terminationGracePeriodSeconds"]
        if self.process and self.process.alive and "lifecycle" in self._container:
            hook = self._spawn(self._container["lifecycle"]["preStop"]["exec"]["command"])
            while hook.alive and not self._pods.closing.wait(0.1):
                assert time.monotonic() < deadline, f"the preStop hook of {self.name} outlasts the grace period"
            hook.signal(signal.SIGKILL)
            others = [pod for pod in self._pods.running.values() if pod is not self and "subdomain" in pod.spec]
            self._pods.stops.append((self.name, [pod.name for pod in others if not pod.is_ready]))
        self.is_ready = False
        if self.process:
            self.process.signal(signal.SIGTERM)
        return self.process and self.process.wait(deadline - time.monotonic())

    def _spawn(self, command: list[str]) -> Process:
        return Process.spawn([*self._prefix, *command], self._log, self._env)

    def _probe(self, kind: str) -> bool:
        probe = self._container[kind]
        get, limit_s = probe["httpGet"], probe["timeoutSeconds"]
        port = next(port["containerPort"] for port in self._container["ports"] if port["name"] == get["port"])
        connection = HTTPConnection(self.address, port, limit_s)
        if get["scheme"] == "HTTPS":
            context = SSLContext(PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, CERT_NONE
            connection = HTTPSConnection(self.address, port, timeout=limit_s, context=context)
        try:
            connection.request("GET", get["path"])
            return connection.getresponse().status == 200
        except (OSError, HTTPException):
            return False
        finally:
            connection.close()

    def _report(self, phase: str, is_ready: bool) -> None:
        self.is_ready = is_ready
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        self._release.request("PATCH", f"pods/{self.name}/status", {"status": {"phase": phase, "conditions": [ready]}})

    def _prepare(self) -> None:
        for variable in self._container["env"]:
            value = self._value_from(variable["valueFrom"]) if "valueFrom" in variable else None
            self._env[variable["name"]] = self._expand(variable.get("value", "")) if value is None else value
        directory, security = self._pods.directory, self.spec["securityContext"]
        root = directory / "root"
        # The mounts exist only in the container's own namespace, so that removing the directory cannot reach them.
        steps = [["mount", "-t", "tmpfs", "-o", "mode=755", "none", root]]

        def bind(source: Path, target: str, mode: str = "ro") -> None:
            inside = Path(f"{root}{target}")
            steps.append(["mkdir", "-p", inside] if source.is_dir() else ["install", "-D", "/dev/null", inside])
            steps.append(["mount", "--rbind", "-o", mode, source, inside])

        for name in filter(os.path.exists, ("/usr", "/bin", "/sbin", "/lib", "/lib64", "/dev", "/proc")):
            bind(Path(name), name)
        steps.append(["mount", "-t", "tmpfs", "-o", "mode=755", "none", root / "usr/local/bin"])
        bind(self._pods.binary, "/usr/local/bin/ottla")
        for name in ("hosts", "nsswitch.conf"):
            bind(directory / name, f"/etc/{name}")
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self._container["volumeMounts"]:
            bind(self._volume(volumes[mount["name"]]), mount["mountPath"], "ro" if mount.get("readOnly") else "rw")
        steps.append(["mount", "-o", "remount,ro", root])
        script = "".join(f"{shlex.join(map(str, step))}\n" for step in steps) + 'exec "$@"'
        self._prefix = [
            *self._pods.network.launch(self.slot).prefix, "unshare", "--mount", "sh", "-ec", script, "sh",
            "chroot", f"--userspec=+{security['runAsUser']}:+{security['runAsGroup']}",
            f"--groups=+{security['fsGroup']}", str(root),
        ]

    def _volume(self, volume: dict[str, Any]) -> Path:
        if "persistentVolumeClaim" in volume:
            name = volume["persistentVolumeClaim"]["claimName"]
            claim = self._release.request("GET", f"persistentvolumeclaims/{name}")
            path = self._pods.directory / "claims" / claim["metadata"]["uid"]
            (path / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
            os.chown(path, 0, self.spec["securityContext"]["fsGroup"])
            path.chmod(0o2775)
            return path
        if "secret" in volume:
            data = self._release.request("GET", f"secrets/{volume['secret']['secretName']}")["data"]
            files = {name: base64.b64decode(value).decode() for name, value in data.items()}
        else:
            files = self._release.request("GET", f"configmaps/{volume['configMap']['name']}")["data"]
        path = self._pods.directory / "volumes" / self.metadata["uid"] / volume["name"]
        path.mkdir(parents=True)
        for name, text in files.items():
            (path / name).write_text(text)
        return path

    def _value_from(self, source: dict[str, Any]) -> str:
        if reference := source.get("configMapKeyRef"):
            return self._release.request("GET", f"configmaps/{reference['name']}")["data"][reference["key"]]
        field = source["fieldRef"]["fieldPath"]
        if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", field):
            return self.metadata["labels"].get(label[1], "")
        return {"status.hostIP": HOST_IP}[field]

    def _expand(self, text: str) -> str:
        """Replaces `$(NAME)` and `$$` as Kubernetes does."""
        return re.sub(r"\$\$|\$\(([^)]*)\)", lambda it: "$" if it[0] == "$$" else self._env.get(it[1], it[0]), text)
