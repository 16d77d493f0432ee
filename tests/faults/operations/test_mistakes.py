"""Once a mistake that damages no data is undone, one start is enough (guarantee `recovery-after-faults`)."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from faults.operations.mistakes import AT_START, TOPIC, UNPRIVILEGED, WHILE_RUNNING, Machine, run
from harness import tagged, topics
from harness.disks import SmallDisk
from harness.load import SteadyLoad, number_of
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.waiting import until

pytestmark = [pytest.mark.full, pytest.mark.isolated("mount")]

PARTITIONS = 3
#: How long a mistake lasts. The load rolls every log's segment in that time.
LASTS_S = 4


@pytest.fixture
def machines(request: pytest.FixtureRequest, binary: Path, workspace: Path) -> Iterator[dict[int, Machine]]:
    """Three running nodes, each on a volume of its own."""
    disks = {}
    for node in (1, 2, 3):
        (pool := workspace / f"pool-{node}").mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=1g", "none", pool)
        disks[node] = SmallDisk(pool, "volume", 512, "ext4")
    cluster = OttlaProcesses(binary, only={node: {"log.dirs": str(disk.path / "data")} for node, disk in disks.items()})
    cluster.launch = dict.fromkeys(disks, UNPRIVILEGED)
    with running(cluster, request.session):
        yield {node: Machine(cluster, node, disk) for node, disk in disks.items()}


def await_writes(load: SteadyLoad) -> None:
    wanted = len(load.acks.places()) + 100
    until("more acknowledgements", 60, lambda: len(load.acks.places()) >= wanted)


def test_a_read_only_partition_leaves_the_others_of_its_disk_in_service(machines: dict[int, Machine]) -> None:
    cluster = machines[1].cluster
    for topic in (TOPIC, "neighbour"):
        topics.create(cluster.bootstrap, topic, 1)
        tagged.write(cluster, topic, "before")
    cluster.kill(*machines)
    with ExitStack() as mistakes:
        for machine in machines.values():
            mistakes.enter_context(AT_START["read-only-partition"](machine))
        cluster.start()
        tagged.write(cluster, "neighbour", "meanwhile")
        until("the cause", 30, lambda: "Permission denied" in cluster.cli.attempt("cluster health").all)


@pytest.mark.parametrize("name", [*AT_START, *WHILE_RUNNING])
def test_one_start_is_enough_after_a_mistake(machines: dict[int, Machine], name: str) -> None:
    cluster = machines[1].cluster
    topics.create(cluster.bootstrap, TOPIC, PARTITIONS, {"segment.bytes": str(1 << 20)})
    with SteadyLoad(cluster.bootstrap, TOPIC, PARTITIONS, rate=100, size=10_000) as load:
        await_writes(load)
        # A clean stop writes the checkpoints and the indexes.
        cluster.roll(*machines)
        for nodes in ((1,), (2, 3), (1, 2, 3)):
            await_writes(load)
            with ExitStack() as mistakes:
                if name == "not-mounted" and len(nodes) == len(machines):
                    # The empty directories form a new cluster, which would acknowledge the records.
                    mistakes.enter_context(load.idle())
                    until("the last acknowledgement", 60, lambda: load.acks.acked == len(load.acks))
                if name in AT_START:
                    cluster.kill(*nodes)
                for node in nodes:
                    mistakes.enter_context((AT_START | WHILE_RUNNING)[name](machines[node]))
                for node in nodes if name in AT_START else ():
                    cluster.start_node(node)
                time.sleep(LASTS_S)
                cluster.kill(*nodes)
            cluster.restart(*nodes)
            health = cluster.cli.attempt("cluster health --wait 40s")
            assert health.code == 0, f"after the mistake on the nodes {nodes}: {health.all}"
    assert set(load.acks.places()) <= {number_of(record) for record in LogReader(cluster.bootstrap, TOPIC)}
