"""What may go wrong between nodes: rules in each node's network namespace, and a network of our own to have such."""

import abc
import ctypes
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import wire
from harness.ottla import Launch
from harness.scenario import Skipped

_NET = "10.77.0"
_CLONE_NEWNET = 0x4000_0000
#: On a link that others fill, too, the first packets may have to be sent again.
_CONNECT_S = 3.0
_TOOLS = {"ip": "iproute2", "iptables": "iptables", "nsenter": "util-linux"}


class Links(abc.ABC):
    """The links of nodes that live in network namespaces, as the tests may cut and spoil them."""

    #: The address of each node, and that from which clients on this machine come to them.
    hosts: Mapping[int, str]
    clients: str

    @abc.abstractmethod
    def run_in(self, node: int, *command: str) -> str:
        """Runs a command of this machine in the node's network; what it prints. Fails where the command does."""

    def cut(self, node: int, hear: bool = True, be_heard: bool = True) -> None:
        """Drops silently what would come in, go out, or both."""
        if hear:
            self.run_in(node, "iptables", "-w", "-A", "INPUT", "-i", "eth0", "-j", "DROP")
        if be_heard:
            self.run_in(node, "iptables", "-w", "-A", "OUTPUT", "-o", "eth0", "-j", "DROP")

    def cut_from(self, node: int, other: int) -> None:
        """Drops what goes between two nodes."""
        self._cut_address(node, self.hosts[other])

    def cut_from_clients(self, node: int) -> None:
        """Drops what goes between a node and the clients."""
        self._cut_address(node, self.clients)

    def cut_ports(self, node: int, ports: Iterable[int]) -> None:
        """Drops the traffic between this node and the other nodes on these TCP ports. Clients are not affected."""
        for port in ports:
            for chain, link, peer in (("INPUT", "-i", "-s"), ("OUTPUT", "-o", "-d")):
                for flag in ("--sport", "--dport"):
                    rule = [link, "eth0", "!", peer, self.clients, "-p", "tcp", flag, str(port), "-j", "DROP"]
                    self.run_in(node, "iptables", "-w", "-A", chain, *rule)

    def reset(self, node: int) -> None:
        """Answers whatever comes with the end of its connection."""
        rule = ("-i", "eth0", "-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset")
        self.run_in(node, "iptables", "-w", "-A", "INPUT", *rule)

    def lose(self, node: int, share: float) -> None:
        """Loses this share of all packets, in both directions."""
        chance = ("-m", "statistic", "--mode", "random", "--probability", f"{share:.3f}", "-j", "DROP")
        self.run_in(node, "iptables", "-w", "-A", "INPUT", "-i", "eth0", *chance)
        self.run_in(node, "iptables", "-w", "-A", "OUTPUT", "-o", "eth0", *chance)

    def narrow(self, node: int, kbit: int) -> None:
        """Lets out no more than so much a second."""
        rate = ("rate", f"{kbit}kbit", "burst", "16kb", "latency", "400ms")
        self.run_in(node, "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", *rate)

    def rate_out(self, node: int, seconds: float = 1.0) -> float:
        """Kilobits a second that reach the clients of what a node sends as fast as it can; 0 where nothing does."""
        received, began = 0, time.monotonic()
        with socket.create_server((self.clients, 0)) as server, ThreadPoolExecutor(1) as pool:
            host, port = server.getsockname()
            send = f"exec cat /dev/zero 2>/dev/null >/dev/tcp/{host}/{port}"
            command = shlex.join(["timeout", str(_CONNECT_S + seconds), "bash", "-c", send])
            sending = pool.submit(self.run_in, node, "sh", "-c", f"{command} 2>/dev/null || true")
            server.settimeout(_CONNECT_S)
            with suppress(OSError), server.accept()[0] as connection:
                began = time.monotonic()
                connection.settimeout(seconds)
                while time.monotonic() < began + seconds:
                    received += len(connection.recv(1 << 16))
            took = time.monotonic() - began
            sending.result()
        return received * 8 / 1000 / took

    def dropped(self, node: int) -> int:
        """How many packets the rules of a node have met since they are there."""
        rules = self.run_in(node, "iptables", "-w", "-nvxL").splitlines()
        return sum(int(rule.split()[0]) for rule in rules if " DROP " in rule or " REJECT " in rule)

    def reaches(self, host: str, port: int, limit_s: float = 1.0, origin: int | None = None) -> bool:
        """Whether clients get a connection, or a node does."""
        command = ["timeout", str(limit_s), "bash", "-c", f"exec 3<>/dev/tcp/{host}/{port}"]
        if origin is None:
            return subprocess.run(command, capture_output=True, check=False).returncode == 0
        answer = self.run_in(origin, "sh", "-c", f"{shlex.join(command)} 2>/dev/null && echo yes || true")
        return answer.strip() == "yes"

    def heal(self, node: int) -> None:
        """Spoils nothing any more."""
        self.run_in(node, "iptables", "-w", "-F")
        self.run_in(node, "sh", "-c", "tc qdisc del dev eth0 root 2>/dev/null || true")

    def _cut_address(self, node: int, address: str) -> None:
        for chain, flag in (("INPUT", "-s"), ("OUTPUT", "-d")):
            self.run_in(node, "iptables", "-w", "-A", chain, flag, address, "-j", "DROP")


class Network(Links):
    """A bridge between the clients and one namespace per node. Needs private network and mount namespaces."""

    def __init__(self, nodes: Iterable[int]) -> None:
        for tool, package in _TOOLS.items():
            if shutil.which(tool) is None:
                raise Skipped(f"{tool} is missing: apt-get install {package}")
        # The names of namespaces are mounts: on a file system of our own they go when we go.
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "none", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        # A bridge without an address of its own takes another one when links come and go, which nodes notice late.
        run("ip", "link", "add", "hub", "address", "02:00:00:00:00:fe", "type", "bridge")
        run("ip", "address", "add", f"{_NET}.254/24", "dev", "hub")
        run("ip", "link", "set", "hub", "up")
        self.hosts = {node: f"{_NET}.{node}" for node in nodes}
        self.clients = f"{_NET}.254"
        for node, address in self.hosts.items():
            run("ip", "netns", "add", _name(node))
            run("ip", "link", "add", f"port{node}", "type", "veth", "peer", "name", "eth0", "netns", _name(node))
            run("ip", "link", "set", f"port{node}", "master", "hub", "up")
            self.run_in(node, "ip", "link", "set", "lo", "up")
            self.run_in(node, "ip", "address", "add", f"{address}/24", "dev", "eth0")
            self.run_in(node, "ip", "link", "set", "eth0", "up")

    def launch(self, node: int) -> Launch:
        """How to start the node in its namespace."""
        return Launch(prefix=("nsenter", f"--net=/run/netns/{_name(node)}", "--"))

    @contextmanager
    def bad_wire(self, node: int, delay_s: float, jitter_s: float, twice: float) -> Iterator[None]:
        """What goes to and from a node comes late, out of order, and some of it twice."""
        port, near, far = f"port{node}", f"near{node}", f"far{node}"
        run("ip", "link", "add", near, "type", "veth", "peer", "name", far)
        wire.without_offloads(far)
        with self.inside(node):
            wire.without_offloads("eth0")
        command = [sys.executable, "-m", "harness.wire", port, near, str(delay_s), str(jitter_s), str(twice)]
        for link in (near, far):
            run("ip", "link", "set", link, "up")
        with subprocess.Popen(command) as carrier:
            try:
                run("ip", "link", "set", port, "nomaster")
                run("ip", "link", "set", far, "master", "hub")
                yield
            finally:
                run("ip", "link", "set", far, "nomaster")
                run("ip", "link", "set", port, "master", "hub")
                carrier.terminate()
        run("ip", "link", "del", near)

    @contextmanager
    def inside(self, node: int) -> Iterator[None]:
        """Threads that begin here (a client's among them) live in the node's network."""
        with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{_name(node)}") as there:
            _enter(there.fileno())
            try:
                yield
            finally:
                _enter(home.fileno())

    def run_in(self, node: int, *command: str) -> str:
        return run("ip", "netns", "exec", _name(node), *command)


def _name(node: int) -> str:
    return f"node{node}"


def _enter(namespace: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(namespace, _CLONE_NEWNET) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"setns: {os.strerror(number)}")


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Skipped(f"{' '.join(command)}: {done.stderr.strip()}")
    return done.stdout
