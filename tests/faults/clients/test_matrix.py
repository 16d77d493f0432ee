"""No client suffers more than its settings allow. docs/reference/client-matrix.md has the method and the results."""

import os
from pathlib import Path

import pytest

from faults.clients import page, trial
from faults.clients.cells import Cell, Harm
from faults.clients.events import Role
from faults.clients.fleet import Client, Durability
from faults.clients.kafka_nodes import KafkaProcesses
from faults.clients.kinds import FAULTS, Effect, Fault
from harness.chaos.rig import Rig
from harness.properties import DEFAULT_LEADER_RETURN

pytestmark = [pytest.mark.full, pytest.mark.kafka_home, pytest.mark.isolated("net", "mount"), pytest.mark.timeout(900)]

_SETTINGS = {"min.insync.replicas": "2", **DEFAULT_LEADER_RETURN}
#: The full tier has one fault for each effect on clients. faults/nodes tests what the others do to the cluster.
_SAMPLE = {fault.effect: fault for fault in reversed(FAULTS)}.values()
_CASES = [pytest.param(fault, id=fault.name, marks=() if fault in _SAMPLE else pytest.mark.long) for fault in FAULTS]


@pytest.mark.alone
@pytest.mark.targets()
@pytest.mark.parametrize("fault", _CASES)
def test_every_client_library_recovers_from_the_fault(binary: Path, target: str, workspace: Path, fault: Fault) -> None:
    if target == "kafka":
        # By default Kafka does not sync what it acknowledges, and would not notice slow syncs.
        syncs = {"log.flush.interval.messages": "1"} if fault.name == "slow-disk" else {}
        rig = Rig(binary, workspace, _SETTINGS | syncs, nodes=KafkaProcesses)
    else:
        rig = Rig(binary, workspace, _SETTINGS)
    if not fault.needs_shim:
        rig.cluster.launch = {node: rig.links.launch(node) for node in rig.cluster.node_ids}
    with rig.cluster:
        outcome = trial.run(rig, fault, workspace)
        for cell in outcome.cells:
            print(f"{cell.client.name}: {cell}")
        if os.environ.get("OTTLA_WRITE_DOCS"):
            page.update(fault.name, target, outcome.cells)
        if target == "kafka":
            return
        assert not [client.name for client in outcome.stuck]
        assert not [f"{cell.client.name}: {cell}" for cell in outcome.cells if not _is_acceptable(cell, fault)]
        if fault.effect is not Effect.TIMEOUT:
            assert outcome.has_leader_changed == (fault.effect is Effect.REDIRECT)


@pytest.mark.alone
def test_with_kafkas_session_timeout_a_short_broker_freeze_causes_no_failover(binary: Path, workspace: Path) -> None:
    (fault,) = (fault for fault in FAULTS if fault.name == "short-freeze")
    rig = Rig(binary, workspace, _SETTINGS | {"broker.session.timeout.ms": "9000"})
    with rig.cluster:
        outcome = trial.run(rig, fault, workspace)
        assert not outcome.stuck and not outcome.has_leader_changed
        assert not [cell.client.name for cell in outcome.cells if cell.harms and not cell.client.role.is_member]


def _is_acceptable(cell: Cell, fault: Fault) -> bool:
    if fault.effect is Effect.REDIRECT and cell.stall_s >= fault.seconds:
        return False
    return set(cell.harms) <= _allowed_harms(cell.client, fault)


def _allowed_harms(client: Client, fault: Fault) -> set[Harm]:
    if fault.effect is Effect.NO_FAILOVER:
        return set()
    if client.role.is_member:
        # This library's consumer passes a connection error on to the application, with Kafka too.
        may_raise = client.library.packages == "kafka-python-3"
        return {Harm.TWICE, Harm.FATAL} if may_raise else {Harm.TWICE}
    if client.role is Role.TRANSACTIONAL and fault.effect is Effect.TIMEOUT:
        return {Harm.FAILED, Harm.FATAL}  # A request or the transaction may time out.
    match client.durability:
        case Durability.ACKS_1:
            return {Harm.TWICE, Harm.REORDERED, Harm.FAILED}
        case Durability.ACKS_ALL:
            return {Harm.TWICE, Harm.REORDERED}
        case Durability.IDEMPOTENT:
            return set()
