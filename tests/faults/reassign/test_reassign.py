"""Reassigns partitions under load.

Covers moving every partition, changing the replication factor, cancelling, killing a target broker and moving
`__consumer_offsets`. No produce may fail or stall, and no acknowledged record may be lost, duplicated or reordered.
Each partition must end on exactly its target replicas, and former replicas must delete their logs.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import http, kafka, topics
from harness.acks import longest_stalls
from harness.clients.moves import Moves, Plan, Tool
from harness.cluster import Violation
from harness.console import Console
from harness.history import History, require_verifier
from harness.load import SteadyLoad, number_in
from harness.local import LocalCluster
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.recorded import FinalRead
from harness.recorded import violations as history_violations
from harness.waiting import LimitExceeded, until

pytestmark = [pytest.mark.alone, pytest.mark.isolated(), pytest.mark.targets(), pytest.mark.timeout(600)]

TOPIC, SMALL, GROUP, OFFSETS = "reassign", "reassign-small", "reassign-group", "__consumer_offsets"
REASSIGNING = "kafka_server_replicamanager_reassigningpartitions"
SMALL_PARTITIONS = 4
LIMIT_S = 120.0
#: The longest produce stall allowed for a planned leader change, and for a failover after SIGKILL.
PLANNED_S, KILLED_S = 3.0, 10.0
#: Records per second, and bytes per record.
RATE, RECORD_BYTES = 1_000, 1_000


@dataclass(frozen=True)
class Size:
    """The number of partitions, the rounds of full reassignment, and the seconds of load before the first round."""

    partitions: int
    rounds: int
    before: float = 5
    #: Whether Kafka's tool starts the first round, if KAFKA_HOME is set. That costs three JVM starts.
    with_tool: bool = True


@pytest.mark.parametrize("size", [
    pytest.param(Size(8, 1, before=1, with_tool=False), id="8-partitions"),
    pytest.param(Size(20, 3), id="20-partitions", marks=pytest.mark.full),
    pytest.param(Size(100, 3), id="100-partitions", marks=pytest.mark.long),
    pytest.param(Size(20, 20), id="20-rounds", marks=pytest.mark.long),
])
def test_partitions_move_under_load(
    start_cluster: Callable[..., LocalCluster], target: str, console: Console, workspace: Path, size: Size
) -> None:
    if target == "compose":
        pytest.skip("the three compose nodes all hold every partition")
    require_verifier()
    # Use one more broker than replicas, so that each partition has a broker to move to.
    cluster = start_cluster(brokers=4)
    with History(workspace / "reassign.jsonl") as history:
        Scenario(cluster, size, console, history).run()


class Scenario:
    """The sequence of reassignment steps, run on one cluster."""

    def __init__(
        self, cluster: LocalCluster, size: Size, console: Console, history: History
    ) -> None:
        self.cluster, self.size, self.console, self.history = cluster, size, console, history
        history.begin("reassign")
        self.brokers = cluster.broker_ids
        self.factor = len(self.brokers) - 1
        self.moves = Moves(cluster.bootstrap, TOPIC)
        home = kafka.kafka_home()
        self.tool = Tool(home, cluster.bootstrap) if home and size.with_tool else None

    def run(self) -> None:
        """Runs all steps under load, then reads the logs back and verifies the history."""
        self._create(TOPIC, self.size.partitions, self.factor)
        self._create(SMALL, SMALL_PARTITIONS, 1)
        bootstrap, size = self.cluster.bootstrap, self.size
        load = SteadyLoad(bootstrap, TOPIC, size.partitions, RATE, size=RECORD_BYTES, history=self.history)
        small = SteadyLoad(bootstrap, SMALL, SMALL_PARTITIONS, 100, history=self.history)
        with load, small:
            time.sleep(size.before)
            self._stalls("before anything moves", load, 0.0, PLANNED_S)
            for step, limit_s in (
                *[(self._everything_moves, PLANNED_S)] * size.rounds,
                (self._a_topic_grows_and_shrinks, PLANNED_S), (self._moves_are_cancelled, PLANNED_S),
                (self._a_broker_dies, KILLED_S), (self._a_groups_offsets_move, PLANNED_S),
            ):
                began = time.monotonic()
                step()
                time.sleep(1)  # Give a stall caused by this step time to show.
                label = f"{step.__name__[1:].replace('_', ' ')}, {time.monotonic() - began:.1f} s"
                self._stalls(label, load, began, limit_s)
        for topic, sent in ((TOPIC, load), (SMALL, small)):
            self._read_back(topic, sent)
        against = history_violations(self.history)
        if against:
            raise Violation(against)

    def _everything_moves(self) -> None:
        """Moves each partition from its preferred leader to the broker that has no replica of it."""
        plan, tool = self._next_plan(), self.tool
        self.tool = None  # Use the tool only in the first round, because each call starts a JVM.
        if tool is None:
            began = self.moves.start(plan)
        else:
            began = time.monotonic()
            tool.execute(TOPIC, plan)
        self.moves.wait(LIMIT_S)
        self.console.step(f"{len(plan)} partitions moved after {time.monotonic() - began:.1f} s")
        self._settled(self.moves, plan)
        if tool is not None:
            complete, left = tool.verify(TOPIC, plan)
            listed = tool.list()
            if left or "No partition reassignments found." not in listed:
                raise Violation([f"--verify finds {complete} complete and {left} not, --list says {listed!r}"])

    def _a_topic_grows_and_shrinks(self) -> None:
        moves = Moves(self.cluster.bootstrap, SMALL)
        alone = moves.replicas()
        grown = {
            number: (*replicas, *(b for b in self.brokers if b not in replicas))[: self.factor]
            for number, replicas in alone.items()
        }
        # Shrink to the last replica, which also forces a leader change.
        shrunk = {number: replicas[-1:] for number, replicas in grown.items()}
        for plan in (grown, shrunk):
            moves.start(plan)
            moves.wait(LIMIT_S)
            self._settled(moves, plan)

    def _moves_are_cancelled(self) -> None:
        """Cancels ongoing reassignments. Each partition must end on either its original or its target replicas."""
        before, plan = self.moves.replicas(), self._next_plan()
        self.moves.start(plan)
        rejected = self.moves.alter(dict.fromkeys(plan))
        if self.moves.in_progress():
            raise Violation([f"reassignments continue after cancellation: {self.moves.in_progress()}"])
        time.sleep(1)  # The queried broker's metadata may lag slightly.
        now = self.moves.replicas()
        strays = [
            f"{TOPIC}-{number} was on {before[number]}, a move to {plan[number]} was cancelled, it is on {replicas}"
            for number, replicas in now.items()
            if replicas != plan[number] and (number in rejected or set(replicas) != set(before[number]))
        ]
        if strays:
            raise Violation(strays)
        self.console.step(f"{len(plan) - len(rejected)} of {len(plan)} reassignments cancelled; the rest had completed")
        self._settled(self.moves, now)

    def _a_broker_dies(self) -> None:
        """Kills a target broker. Half of its reassignments are cancelled, and the rest finish after it restarts."""
        before, victim = self.moves.replicas(), self.brokers[-1]
        plan = self._next_plan()
        self.moves.start(plan)
        self.cluster.kill(victim)
        arriving = {number for number, (adding, _) in self.moves.in_progress().items() if victim in adding}
        cancelled = dict(list((number, before[number]) for number in sorted(arriving))[::2])
        rejected = self.moves.alter(dict.fromkeys(cancelled))
        if rejected:
            raise Violation([f"cancelling {TOPIC}-{number}: {why}" for number, why in rejected.items()])
        waiting = frozenset(arriving - cancelled.keys())
        self.moves.wait(LIMIT_S, excluding=waiting)
        self._counted(len(waiting))
        self.cluster.restart(victim)
        self.moves.wait(LIMIT_S)
        self.console.step(
            f"killed broker {victim}: {len(cancelled)} reassignments cancelled, {len(waiting)} completed after its "
            "restart"
        )
        now = self.moves.replicas()
        for number, replicas in cancelled.items():
            if set(now[number]) != set(replicas):
                raise Violation([f"{TOPIC}-{number} is on {now[number]} instead of {replicas}, its move was cancelled"])
        self._settled(self.moves, {number: plan[number] for number in plan if number not in cancelled})
        self._settled(self.moves, now)

    def _counted(self, moving: int) -> None:
        """Waits until the ReassigningPartitions metric, summed over all nodes, equals `moving`."""
        if isinstance(self.cluster, OttlaProcesses):
            nodes = self.cluster.nodes.values()
            until(
                f"{REASSIGNING} = {moving}", 10,
                lambda: sum(http.metric(node.http, REASSIGNING) or 0 for node in nodes) == moving, poll_s=0.1,
            )

    def _a_groups_offsets_move(self) -> None:
        """Reassigns `__consumer_offsets` and checks that the new coordinator returns the committed offsets."""
        consumer = Consumer({
            "bootstrap.servers": self.cluster.bootstrap, "group.id": GROUP, "enable.auto.commit": False, "log_level": 2,
        })
        wanted = [TopicPartition(TOPIC, number, 7 + number) for number in range(self.size.partitions)]
        consumer.commit(offsets=wanted, asynchronous=False)
        offsets = Moves(self.cluster.bootstrap, OFFSETS)
        plan = self._plan(offsets)
        began = offsets.start(plan)
        offsets.wait(LIMIT_S)
        self.console.step(f"{len(plan)} partitions of {OFFSETS} moved after {time.monotonic() - began:.1f} s")
        committed = self._committed(consumer, [TopicPartition(TOPIC, p.partition) for p in wanted])
        consumer.close()
        lost = [f"offset of {w} is {c.offset}" for w, c in zip(wanted, committed, strict=True) if w.offset != c.offset]
        if lost:
            raise Violation(lost)
        self._settled(offsets, plan)

    @staticmethod
    def _committed(consumer: Consumer, wanted: list[TopicPartition]) -> list[TopicPartition]:
        """Fetches committed offsets, retrying on NOT_COORDINATOR because librdkafka does not."""
        found: list[TopicPartition] = []

        def fetched() -> bool:
            try:
                found[:] = consumer.committed(wanted, timeout=30)
            except KafkaException as error:
                if error.args[0].code() != KafkaError.NOT_COORDINATOR:
                    raise
            return bool(found)

        until("a response from the new coordinator", 10, fetched, poll_s=0.1)
        return found

    def _next_plan(self) -> Plan:
        return self._plan(self.moves)

    def _plan(self, moves: Moves) -> Plan:
        """Returns a plan that removes each partition's first replica and appends the unused broker."""
        return {
            number: (*replicas[1:], *(b for b in self.brokers if b not in replicas))
            for number, replicas in moves.replicas().items()
        }

    def _settled(self, moves: Moves, plan: Plan) -> None:
        """Checks that the planned replicas are in sync and that no other broker has the partition's directory."""
        moves.check(plan)
        topics.wait_in_sync(self.cluster, moves.topic)

        def left() -> list[str]:
            return [
                f"{moves.topic}-{number} on broker {broker}"
                for number, replicas in plan.items() for broker in self.brokers
                if (self.cluster.data_dir(broker) / f"{moves.topic}-{number}").exists() != (broker in replicas)
            ]

        try:
            until("directories follow their replicas", 20, lambda: not left(), poll_s=0.2)
        except LimitExceeded as error:
            raise Violation([f"{error}: {where}" for where in left()]) from error

    def _create(self, topic: str, partitions: int, factor: int) -> None:
        client = topics.admin(self.cluster.bootstrap)
        config = {"min.insync.replicas": str(max(1, factor - 1))}
        client.create_topics([NewTopic(topic, partitions, factor, config=config)])[topic].result(30)
        topics.wait_in_sync(self.cluster, topic)

    def _stalls(self, label: str, load: SteadyLoad, since: float, limit_s: float) -> None:
        longest = max(longest_stalls(load.acks, since).values(), default=0.0)
        waited = load.acks.oldest_wait(time.monotonic())
        self.console.step(
            f"{label}: {load.acks.acked:,} acknowledged, longest partition stall {longest:.2f} s, oldest pending "
            f"record {waited:.2f} s"
        )
        problems = [f"produce: {error}" for error in load.acks.errors]
        if max(longest, waited) > limit_s:
            problems.append(f"{label}: a partition stalled for more than {limit_s} s")
        if problems:
            raise Violation(problems)

    def _read_back(self, topic: str, load: SteadyLoad) -> None:
        """Records the final read, from which the verifier checks the log, and checks that no produce failed."""
        reader = LogReader(self.cluster.bootstrap, topic, recorded=FinalRead(self.history, topic, number_in))
        records = sum(1 for _ in reader)
        problems = [f"produce: {error}" for error in load.acks.errors]
        if load.acks.acked != len(load.acks):
            problems.append(f"{len(load.acks) - load.acks.acked} records of {topic} were never acknowledged")
        if problems:
            raise Violation(problems)
        self.console.step(f"{topic}: {records:,} records in the log, {load.acks.acked:,} acknowledged")
