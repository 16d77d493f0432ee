"""Operator mistakes. A misconfigured node must exit at startup with a one-line reason."""

from chaos.fault import Injection, Resource, fault
from harness.waiting import LimitExceeded

_REFUSAL_LIMIT_S = 30.0


@fault("mistake", "N-27", Resource.PROCESS, seconds=(0.0, 1.0), local=True)
def mistake(act: Injection) -> None:
    """a node is started with another cluster's id, another node's id, or another node's directory"""
    other = act.random.choice([node for node in act.rig.cluster.node_ids if node != act.node])
    changes, reason = act.random.choice((
        ({"cluster.id": "another-cluster"}, "belongs to cluster"),
        ({"node.id": str(other)}, "belongs to node"),
        ({"log.dirs": str(act.rig.disks[other].log.path)}, "locked by another process"),
    ))
    act.rig.cluster.kill(act.node)
    code, output = act.rig.start_with_changes(act.node, changes, _REFUSAL_LIMIT_S)
    if code is None:
        raise LimitExceeded(f"N-27: node {act.node} did not exit in {_REFUSAL_LIMIT_S:.0f} s with {changes}")
    lines = [line for line in output.splitlines() if reason in line]
    act.seen(code > 0 and bool(lines), f"exit code {code} with {changes}: {(lines or output.splitlines())[-1:]}")
    act.hold()
    act.rig.cluster.restart(act.node)
