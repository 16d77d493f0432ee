"""Finds the node that currently has a role, so that faults can target a leader, controller or coordinator."""

from collections import Counter
from random import Random

from faults.chaos.rig import Rig
from harness import raw, topics

ROLES = ("leader", "follower", "controller", "coordinator", "any")


def choose(rig: Rig, topic: str, group: str, random: Random, role: str, free: set[int]) -> int:
    """Returns the node with `role` if it is in `free`, otherwise a random node from `free`."""
    found = _node_with_role(rig, topic, group, role)
    return found if found in free else random.choice(sorted(free))


def _node_with_role(rig: Rig, topic: str, group: str, role: str) -> int | None:
    match role:
        case "controller":
            return rig.cluster.active_controller()
        case "coordinator":
            return _coordinator(rig, group)
        case "leader" | "follower":
            found = topics.describe(topics.admin(rig.cluster.bootstrap), topic) or {}
            led = Counter({node: 0 for node in rig.cluster.node_ids})
            led.update(partition.leader for partition in found.values() if partition.leader in led)
            ranked = [node for node, _ in led.most_common()]
            return ranked[0 if role == "leader" else -1]
        case _:
            return None


def _coordinator(rig: Rig, group: str) -> int | None:
    found = (raw.coordinator(rig.kafka(node), group) for node in rig.cluster.node_ids)
    return next((node for node in found if node is not None), None)
