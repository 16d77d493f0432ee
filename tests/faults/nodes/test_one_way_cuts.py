"""Every combination of one-way network partitions between three nodes, on one cluster under load.

A is the active controller when a combination begins. `A>B` blocks the connections that A opens to the cluster ports of
B, and no others. Combination N blocks the links whose bits are set in N, from the lowest: A>B, A>C, B>A, B>C, C>A, C>B.
The simulator tries all combinations, so the full tier has only a sample. See the guarantee `majority-stays-writable`.
"""

import time
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations, permutations

import pytest
from confluent_kafka import ElectionType, TopicPartition

from faults.nodes.cases import World
from faults.nodes.scene import NODES, PARTITIONS, TOPIC, Scene
from faults.nodes.verify import HEAL_LIMIT_S, PROGRESS_LIMIT_S, PROGRESS_TARGET_S, verify
from harness import topics
from harness.flow import await_flow, flows, longest_silence, run_for
from harness.load import SteadyLoad
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.timed, pytest.mark.isolated("net", "mount"), pytest.mark.timeout(2400)]

_ROLES = "ABC"
_CUTS = tuple(permutations(_ROLES, 2))
_RATE = 120.0
#: How long links stay blocked: over two session timeouts, so that even a new active controller can fence brokers.
_HOLD_S = 6.0
#: If no availability is guaranteed, the links stay blocked for just over one session timeout, so the cluster reacts.
_HOLD_UNPROMISED_S = 3.5


@dataclass(frozen=True)
class _Combination:
    number: int

    @property
    def cuts(self) -> list[tuple[str, str]]:
        return [cut for bit, cut in enumerate(_CUTS) if self.number >> bit & 1]

    @property
    def is_promised(self) -> bool:
        """Whether availability is guaranteed, which it is if two nodes reach each other in both directions."""
        return any({(one, other), (other, one)}.isdisjoint(self.cuts) for one, other in combinations(_ROLES, 2))

    def __str__(self) -> str:
        return f"{self.number} ({' '.join(map('>'.join, self.cuts)) or 'no cut'})"


#: No calls from A, none to A, A and B apart, none from B, none to B, and a ring of blocked links.
_SAMPLE = (3, 20, 5, 12, 33, 25)


@pytest.mark.parametrize("numbers", [_SAMPLE, pytest.param(range(64), marks=pytest.mark.long)], ids=["sample", "all"])
def test_writes_continue_with_every_combination_of_one_way_network_partitions(
    world: World, numbers: Sequence[int]
) -> None:
    scene, silences = Scene(world), {}
    with scene.cluster as cluster:
        topics.create(cluster.bootstrap, TOPIC, PARTITIONS)
        with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, _RATE) as load:
            for combination in map(_Combination, numbers):
                if silences:
                    _restart_all(scene)
                until("leaders on every node, and full ISRs", HEAL_LIMIT_S, lambda: _is_balanced(scene), poll_s=0.1)
                await_flow(load, range(PARTITIONS), HEAL_LIMIT_S)
                silences[combination] = _play(scene, load, combination)
        promised = {found: silence for found, silence in silences.items() if found.is_promised}
        late = [str(found) for found, silence in promised.items() if silence > PROGRESS_TARGET_S]
        world.step(
            f"{len(silences)} combinations; in the {len(promised)} with a promise, the longest time without an "
            f"acknowledgement was {max(promised.values(), default=0):.1f} s; over {PROGRESS_TARGET_S:.0f} s: {late}"
        )
        verify(world, cluster, TOPIC, load)
        world.verdict()


def _play(scene: Scene, load: SteadyLoad, combination: _Combination) -> float:
    """Returns the longest time without an acknowledgement while the links were blocked."""
    world, nodes, began = scene.world, dict(zip(_ROLES, scene.roles(), strict=True)), time.monotonic()
    callees = {nodes[callee] for _, callee in combination.cuts}
    for caller, callee in combination.cuts:
        scene.block(nodes[caller], nodes[callee])
    run_for(load, _HOLD_S if combination.is_promised else _HOLD_UNPROMISED_S)
    if combination.is_promised:
        flows(load, range(PARTITIONS), PROGRESS_LIMIT_S)
    silence = longest_silence(load, PARTITIONS, began)
    if world.check(all(map(scene.network.dropped, callees)), "probe", f"{combination} dropped no packet"):
        world.probes.append(str(combination))
    healed = time.monotonic()
    for node in callees:
        scene.network.heal(node)
    resumed = flows(load, range(PARTITIONS), HEAL_LIMIT_S) is not None
    world.step(
        f"{combination}, A is node {nodes['A']}, {'promised' if combination.is_promised else 'no promise'}: "
        f"{silence:.1f} s without an acknowledgement; writes {time.monotonic() - healed:.1f} s after the end"
    )
    world.check(
        not combination.is_promised or silence < PROGRESS_LIMIT_S,
        "majority-stays-writable",
        f"{combination} stopped the writes",
    )
    world.check(resumed, "recovery-after-faults", f"the writes did not resume after {combination}")
    return silence


def _restart_all(scene: Scene) -> None:
    """Restarts all nodes, so that no demotion, grown timeout or TCP backoff carries over to the next combination."""
    scene.cluster.kill(*NODES)
    scene.cluster.restart(*NODES)


def _is_balanced(scene: Scene) -> bool:
    """Asks for the preferred leaders unless all lead already, instead of waiting for the next periodic check."""
    if not scene.is_whole():
        return False
    if {partition.leader for partition in scene.partitions(NODES).values()} == set(NODES):
        return True
    client = topics.admin(scene.cluster.bootstrap)
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    client.elect_leaders(ElectionType.PREFERRED, partitions).exception(HEAL_LIMIT_S)
    return False
