"""Three nodes in network namespaces, each with a listener for replication and disks that can be made slow."""

import time
from collections.abc import Callable, Collection

from faults.nodes.cases import World
from faults.nodes.verify import PROGRESS_LIMIT_S
from harness import http, raw
from harness.flow import flows, longest_silence
from harness.load import SteadyLoad
from harness.network import Network
from harness.ottla import Launch
from harness.properties import DEFAULT_LEADER_RETURN
from harness.shim import Shim
from harness.topics import Partition
from harness.waiting import LimitExceeded, until

TOPIC, PARTITIONS = "half-alive", 6
NODES = (1, 2, 3)
#: Each node has its own address, so all can use this port.
REPLICATION_PORT = 19091
#: How long a slow node may keep its leaderships. Repeated short pauses take longest to tell from a single harmless
#: pause: about 8 s.
DEMOTION_LIMIT_S = 30.0


class Scene:
    """A cluster with default timeouts, not yet started. Each node has `disks` log directories, `log-1` and so on."""

    def __init__(self, world: World, disks: int = 1) -> None:
        self.world, self.network = world, Network(NODES)
        roots = {node: world.directory / f"disks-{node}" for node in NODES}
        only = {node: {"log.dirs": str(root / "log-1")} for node, root in roots.items()}
        self.cluster = world.cluster(DEFAULT_LEADER_RETURN, only, self.network.hosts)
        self.shims: dict[int, Shim] = {}
        for node in self.cluster.nodes.values():
            root, clients = roots[node.id], f"PLAINTEXT://{node.host}:{node.kafka_port}"
            self.shims[node.id] = shim = Shim(world.directory, root)
            self.cluster.launch[node.id] = Launch(self.network.launch(node.id).prefix, shim.launch.env)
            inner = f"INTERNAL://{node.host}:{REPLICATION_PORT},CONTROLLER://{node.host}:{node.controller_port}"
            self.cluster.reconfigure(node.id, {
                "log.dirs": ",".join(str(root / f"log-{number}") for number in range(1, disks + 1)),
                "listeners": f"{clients},{inner}",
                "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
                "inter.broker.listener.name": "INTERNAL", "group.initial.rebalance.delay.ms": "0",
            })
            self.advertise(node.id, node.host)

    def advertise(self, node: int, host: str) -> None:
        """Makes the node name `host` to the other brokers, from its next start."""
        own = self.cluster.nodes[node]
        listeners = f"PLAINTEXT://{own.host}:{own.kafka_port},INTERNAL://{host}:{REPLICATION_PORT}"
        self.cluster.reconfigure(node, {"advertised.listeners": listeners})

    def roles(self) -> list[int]:
        """Returns the nodes, the active controller first."""
        active = self.cluster.wait_controller()
        return sorted(NODES, key=lambda node: node != active)

    def block(self, caller: int, callee: int) -> None:
        """Blocks the connections that `caller` opens to the cluster ports of `callee`."""
        self.network.block(caller, callee, (REPLICATION_PORT, self.cluster.nodes[callee].controller_port))

    def partitions(self, via: Collection[int]) -> dict[int, Partition]:
        """Describes the topic through the first of these nodes that responds. Empty if none does."""
        return raw.describe(map(self.cluster.address, via), TOPIC)

    def has_left(self, node: int, among: Collection[int] = range(PARTITIONS)) -> bool:
        """Returns whether the other two nodes alone lead these partitions and form their ISRs."""
        others = tuple(other for other in NODES if other != node)
        found = self.partitions(others)
        return bool(found) and all(found[n].leader in others and found[n].isr == others for n in among)

    def is_whole(self) -> bool:
        """Returns whether each node knows that every replica is in sync."""
        views = [self.partitions([node]) for node in NODES]
        return all(view and all(p.leader >= 0 and p.isr == NODES for p in view.values()) for view in views)

    def is_active(self, node: int) -> bool:
        """Returns whether the node says that it is the active controller."""
        return self.cluster.metric(node, http.ACTIVE_CONTROLLER) == 1

    def expect(self, label: str, guarantee: str, condition: Callable[[], object], since: float) -> bool:
        """Waits for `condition`, and prints how long after `since` it held. Otherwise records a violation."""
        try:
            until(label, DEMOTION_LIMIT_S, condition, poll_s=0.1)
        except LimitExceeded as error:
            return self.world.check(False, guarantee, f"{error}; {[self.partitions([node]) for node in NODES]}")
        self.world.measure(label, f"after {time.monotonic() - since:.1f} s")
        return True

    def check_writes(self, load: SteadyLoad, since: float) -> None:
        """Checks that every partition takes writes now, and has not paused for long since `since`.

        See the guarantee `majority-stays-writable`.
        """
        flows(load, range(PARTITIONS), PROGRESS_LIMIT_S)
        silence = longest_silence(load, PARTITIONS, since)
        self.world.measure("longest time without an acknowledgement", f"{silence:.1f} s")
        self.world.check(
            silence < PROGRESS_LIMIT_S, "majority-stays-writable", f"a partition took no write for {silence:.1f} s"
        )
