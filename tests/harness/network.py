"""Injects network faults with iptables and tc rules in a network namespace per node."""

import ctypes
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import wire
from harness.ottla import Launch
from harness.scenario import Skipped

_NET = "10.77.0"
_CLONE_NEWNET = 0x4000_0000
#: Connect timeout. It allows for SYN retransmissions on a saturated link.
_CONNECT_S = 3.0
_TOOLS = {"ip": "iproute2", "iptables": "iptables", "nsenter": "util-linux"}


class Network:
    """A bridge between the clients and one namespace per node. Needs private network and mount namespaces."""

    def __init__(self, nodes: Iterable[int]) -> None:
        for tool, package in _TOOLS.items():
            if shutil.which(tool) is None:
                raise Skipped(f"{tool} is missing: apt-get install {package}")
        # Named namespaces are bind mounts. Put them on a private tmpfs so that they disappear with this process.
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "none", "/run/netns")
        run("ip", "link", "set", "lo", "up")
        # Pin the bridge's MAC address. Otherwise it changes when links are added or removed, leaving stale ARP entries
        # on the nodes.
        run("ip", "link", "add", "hub", "address", "02:00:00:00:00:fe", "type", "bridge")
        run("ip", "address", "add", f"{_NET}.254/24", "dev", "hub")
        run("ip", "link", "set", "hub", "up")
        #: IP address by node id. `clients` is the source address of the clients on this machine.
        self.hosts = {node: f"{_NET}.{node}" for node in nodes}
        self.clients = f"{_NET}.254"
        #: An address of this network that nobody has.
        self.vacant = f"{_NET}.253"
        for node, address in self.hosts.items():
            run("ip", "netns", "add", _name(node))
            run("ip", "link", "add", f"port{node}", "type", "veth", "peer", "name", "eth0", "netns", _name(node))
            run("ip", "link", "set", f"port{node}", "master", "hub", "up")
            self.run_in(node, "ip", "link", "set", "lo", "up")
            self.run_in(node, "ip", "address", "add", f"{address}/24", "dev", "eth0")
            self.run_in(node, "ip", "link", "set", "eth0", "up")

    def launch(self, node: int) -> Launch:
        """Returns the launch options that start the node in its network namespace."""
        return Launch(prefix=("nsenter", f"--net=/run/netns/{_name(node)}", "--"))

    @contextmanager
    def bad_wire(self, node: int, delay_s: float, jitter_s: float, twice: float) -> Iterator[None]:
        """Delays, reorders and duplicates the node's packets for the duration of the `with` block."""
        port, near, far = f"port{node}", f"near{node}", f"far{node}"
        run("ip", "link", "add", near, "type", "veth", "peer", "name", far)
        wire.disable_offloads(far)
        with self.inside(node):
            wire.disable_offloads("eth0")
        command = [sys.executable, "-m", "harness.wire", port, near, str(delay_s), str(jitter_s), str(twice)]
        for link in (near, far):
            run("ip", "link", "set", link, "up")
        with subprocess.Popen(command, stdout=subprocess.PIPE) as carrier:
            try:
                # Without this wait, the delay would begin with an outage.
                carrier.stdout.readline()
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
        """Enters the node's network namespace. Threads started in the block, such as a client's, stay in it."""
        with entered(Path(f"/run/netns/{_name(node)}")):
            yield

    def run_in(self, node: int, *command: str) -> str:
        """Runs a host command in the node's network namespace and returns its stdout. Raises if it fails."""
        return run("ip", "netns", "exec", _name(node), *command)

    def cut(self, node: int, inbound: bool = True, outbound: bool = True) -> None:
        """Silently drops the node's inbound packets, outbound packets, or both."""
        if inbound:
            self.run_in(node, "iptables", "-w", "-A", "INPUT", "-i", "eth0", "-j", "DROP")
        if outbound:
            self.run_in(node, "iptables", "-w", "-A", "OUTPUT", "-o", "eth0", "-j", "DROP")

    def cut_from(self, node: int, other: int) -> None:
        """Drops all packets between two nodes."""
        self._cut_address(node, self.hosts[other])

    def cut_from_clients(self, node: int) -> None:
        """Drops all packets between the node and the clients."""
        self._cut_address(node, self.clients)

    def cut_ports(self, node: int, ports: Iterable[int]) -> None:
        """Drops the traffic between this node and the other nodes on these TCP ports. Clients are not affected."""
        for port in ports:
            for chain, link, peer in (("INPUT", "-i", "-s"), ("OUTPUT", "-o", "-d")):
                for flag in ("--sport", "--dport"):
                    rule = [link, "eth0", "!", peer, self.clients, "-p", "tcp", flag, str(port), "-j", "DROP"]
                    self.run_in(node, "iptables", "-w", "-A", chain, *rule)

    def block(self, caller: int, callee: int, ports: Iterable[int]) -> None:
        """Drops the packets of connections from `caller` to these ports of `callee`. To undo this, heal `callee`."""
        host, listed = self.hosts[caller], ",".join(map(str, ports))
        for chain, peer, flag in (("INPUT", "-s", "--dports"), ("OUTPUT", "-d", "--sports")):
            rule = [peer, host, "-p", "tcp", "-m", "multiport", flag, listed, "-j", "DROP"]
            self.run_in(callee, "iptables", "-w", "-A", chain, *rule)

    def block_calls(self, caller: int, ports: Iterable[int]) -> None:
        """Drops the packets that `caller` sends to these ports of other hosts. To undo this, heal `caller`."""
        for port in ports:
            rule = ["-o", "eth0", "!", "-d", self.clients, "-p", "tcp", "--dport", str(port), "-j", "DROP"]
            self.run_in(caller, "iptables", "-w", "-A", "OUTPUT", *rule)

    def reset(self, node: int) -> None:
        """Rejects every inbound TCP packet with a reset."""
        rule = ("-i", "eth0", "-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset")
        self.run_in(node, "iptables", "-w", "-A", "INPUT", *rule)

    def drop_randomly(self, node: int, share: float) -> None:
        """Randomly drops the fraction `share` of the node's packets, in both directions."""
        chance = ("-m", "statistic", "--mode", "random", "--probability", f"{share:.3f}", "-j", "DROP")
        self.run_in(node, "iptables", "-w", "-A", "INPUT", "-i", "eth0", *chance)
        self.run_in(node, "iptables", "-w", "-A", "OUTPUT", "-o", "eth0", *chance)

    def narrow(self, node: int, kbit: int) -> None:
        """Limits the node's outbound bandwidth to `kbit` kbit/s."""
        rate = ("rate", f"{kbit}kbit", "burst", "16kb", "latency", "400ms")
        self.run_in(node, "tc", "qdisc", "replace", "dev", "eth0", "root", "tbf", *rate)

    def rate_out(self, node: int, seconds: float = 1.0) -> float:
        """Measures the bandwidth from the node to the clients in kbit/s. Returns 0 if no data arrives."""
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
        """Returns the number of packets that the node's current iptables rules have dropped or rejected."""
        rules = self.run_in(node, "iptables", "-w", "-nvxL").splitlines()
        return sum(int(rule.split()[0]) for rule in rules if " DROP " in rule or " REJECT " in rule)

    def reaches(self, host: str, port: int, limit_s: float = 1.0, origin: int | None = None) -> bool:
        """Returns whether a TCP connection succeeds from node `origin`, or from the clients if it is None."""
        command = ["timeout", str(limit_s), "bash", "-c", f"exec 3<>/dev/tcp/{host}/{port}"]
        if origin is None:
            return subprocess.run(command, capture_output=True, check=False).returncode == 0
        response = self.run_in(origin, "sh", "-c", f"{shlex.join(command)} 2>/dev/null && echo yes || true")
        return response.strip() == "yes"

    def heal(self, node: int) -> None:
        """Removes the node's packet filters and bandwidth limit."""
        self.run_in(node, "iptables", "-w", "-F")
        self.run_in(node, "sh", "-c", "tc qdisc del dev eth0 root 2>/dev/null || true")

    def _cut_address(self, node: int, address: str) -> None:
        for chain, flag in (("INPUT", "-s"), ("OUTPUT", "-d")):
            self.run_in(node, "iptables", "-w", "-A", chain, flag, address, "-j", "DROP")


@contextmanager
def entered(namespace: Path) -> Iterator[None]:
    """Enters a network namespace. Threads and processes started in the block stay in it."""
    with open("/proc/thread-self/ns/net") as home, namespace.open() as there:
        _enter(there.fileno())
        try:
            yield
        finally:
            _enter(home.fileno())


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
