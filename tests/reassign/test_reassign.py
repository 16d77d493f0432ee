"""Every partition moves to other brokers under load, and back: a topic grows and shrinks, a broker dies while
partitions move to it, moves are cancelled, a group's offsets move.

No produce fails; nothing acknowledged is missing, doubled or out of order; no partition stands still; every partition
ends on exactly the replicas it was moved to, and brokers that are no replica any more keep nothing of it.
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
from harness.audit import audit
from harness.cluster import Violation
from harness.console import Console
from harness.history import History, require_verifier
from harness.load import SteadyLoad, number_in, number_of
from harness.local import LocalCluster
from harness.logread import LogReader
from harness.ottla import OttlaProcesses
from harness.recorded import FinalRead
from harness.recorded import violations as of_history
from harness.waiting import LimitExceeded, until
from reassign.moves import Moves, Plan, Tool

pytestmark = [pytest.mark.alone, pytest.mark.isolated(), pytest.mark.targets(), pytest.mark.timeout(600)]

TOPIC, SMALL, GROUP, OFFSETS = "reassign", "reassign-small", "reassign-group", "__consumer_offsets"
REASSIGNING = "kafka_server_replicamanager_reassigningpartitions"
SMALL_PARTITIONS = 4
LIMIT_S = 120.0
#: How long a partition may take no record at a change of leaders that was asked for, and at one that a death brought.
PLANNED_S, KILLED_S = 3.0, 10.0
#: Records a second, and bytes of each.
RATE, RECORD_BYTES = 1_000, 1_000


@dataclass(frozen=True)
class Size:
    """How many partitions move, how often all of them do, and the seconds of load before the first move."""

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
    # One broker more than replicas: each partition has a broker to move to.
    cluster = start_cluster(brokers=4)
    with History(workspace / "reassign.jsonl") as history:
        Scenario(cluster, size, console, history).run()


class Scenario:
    """The story, on one running cluster."""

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
        """Tells the story and audits what it leaves."""
        self._create(TOPIC, self.size.partitions, self.factor)
        self._create(SMALL, SMALL_PARTITIONS, 1)
        bootstrap, size = self.cluster.bootstrap, self.size
        load = SteadyLoad(bootstrap, TOPIC, size.partitions, RATE, size=RECORD_BYTES, history=self.history)
        small = SteadyLoad(bootstrap, SMALL, SMALL_PARTITIONS, 100, history=self.history)
        with load, small:
            time.sleep(size.before)
            self._stalls("before anything moves", load, 0.0, PLANNED_S)
            for chapter, limit_s in (
                *[(self._everything_moves, PLANNED_S)] * size.rounds,
                (self._a_topic_grows_and_shrinks, PLANNED_S), (self._moves_are_cancelled, PLANNED_S),
                (self._a_broker_dies, KILLED_S), (self._a_groups_offsets_move, PLANNED_S),
            ):
                began = time.monotonic()
                chapter()
                time.sleep(1)  # What stands still now, did not when it was last acknowledged.
                what = f"{chapter.__name__[1:].replace('_', ' ')}, {time.monotonic() - began:.1f} s"
                self._stalls(what, load, began, limit_s)
        for topic, sent in ((TOPIC, load), (SMALL, small)):
            self._audit(topic, sent)
        against = of_history(self.history)
        if against:
            raise Violation(against)

    def _everything_moves(self) -> None:
        """Each partition leaves the broker that leads it for the one that has none of it."""
        plan, tool = self._next_plan(), self.tool
        self.tool = None  # Once is enough: each call of it starts a JVM.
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
        # Back to one replica, and not the first: the leader has to go too.
        shrunk = {number: replicas[-1:] for number, replicas in grown.items()}
        for plan in (grown, shrunk):
            moves.start(plan)
            moves.wait(LIMIT_S)
            self._settled(moves, plan)

    def _moves_are_cancelled(self) -> None:
        """Cancelled in flight: each partition is where it was, or where it went, and nowhere else."""
        before, plan = self.moves.replicas(), self._next_plan()
        self.moves.start(plan)
        refused = self.moves.ask(dict.fromkeys(plan))
        if self.moves.under_way():
            raise Violation([f"moves are under way after they were cancelled: {self.moves.under_way()}"])
        time.sleep(1)  # Whoever is asked for metadata may be a little behind.
        now = self.moves.replicas()
        strays = [
            f"{TOPIC}-{number} was on {before[number]}, a move to {plan[number]} was cancelled, it is on {replicas}"
            for number, replicas in now.items()
            if replicas != plan[number] and (number in refused or set(replicas) != set(before[number]))
        ]
        if strays:
            raise Violation(strays)
        self.console.step(f"{len(plan) - len(refused)} of {len(plan)} moves cancelled in flight, the others were over")
        self._settled(self.moves, now)

    def _a_broker_dies(self) -> None:
        """While half of the partitions move to it; what it was to get waits for it, or is cancelled."""
        before, victim = self.moves.replicas(), self.brokers[-1]
        plan = self._next_plan()
        self.moves.start(plan)
        self.cluster.kill(victim)
        arriving = {number for number, (adding, _) in self.moves.under_way().items() if victim in adding}
        cancelled = dict(list((number, before[number]) for number in sorted(arriving))[::2])
        refused = self.moves.ask(dict.fromkeys(cancelled))
        if refused:
            raise Violation([f"cancelling {TOPIC}-{number}: {why}" for number, why in refused.items()])
        waiting = frozenset(arriving - cancelled.keys())
        self.moves.wait(LIMIT_S, but=waiting)
        self._counted(len(waiting))
        self.cluster.restart(victim)
        self.moves.wait(LIMIT_S)
        self.console.step(
            f"broker {victim} killed: {len(cancelled)} moves to it cancelled, {len(waiting)} ended after its return"
        )
        now = self.moves.replicas()
        for number, replicas in cancelled.items():
            if set(now[number]) != set(replicas):
                raise Violation([f"{TOPIC}-{number} is on {now[number]} instead of {replicas}, its move was cancelled"])
        self._settled(self.moves, {number: plan[number] for number in plan if number not in cancelled})
        self._settled(self.moves, now)

    def _counted(self, moving: int) -> None:
        """The leaders' metric says how many partitions are still on their way."""
        if isinstance(self.cluster, OttlaProcesses):
            nodes = self.cluster.nodes.values()
            until(
                f"{REASSIGNING} says {moving}", 10,
                lambda: sum(http.metric(node.http, REASSIGNING) or 0 for node in nodes) == moving, poll_s=0.1,
            )

    def _a_groups_offsets_move(self) -> None:
        """What a group has committed is served by the coordinators' new brokers."""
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
        """What the group has committed; librdkafka leaves it to its user to ask again where a coordinator moved."""
        found: list[TopicPartition] = []

        def told() -> bool:
            try:
                found[:] = consumer.committed(wanted, timeout=30)
            except KafkaException as error:
                if error.args[0].code() != KafkaError.NOT_COORDINATOR:
                    raise
            return bool(found)

        until("the moved coordinator answers", 10, told, poll_s=0.1)
        return found

    def _next_plan(self) -> Plan:
        return self._plan(self.moves)

    def _plan(self, moves: Moves) -> Plan:
        """The first replica goes, and the missing broker comes last."""
        return {
            number: (*replicas[1:], *(b for b in self.brokers if b not in replicas))
            for number, replicas in moves.replicas().items()
        }

    def _settled(self, moves: Moves, plan: Plan) -> None:
        """The replicas are those of the plan, all in sync; no other broker has a directory of the partition."""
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

    def _stalls(self, what: str, load: SteadyLoad, since: float, limit_s: float) -> None:
        longest = max(longest_stalls(load.acks, since).values(), default=0.0)
        waited = load.acks.oldest_wait(time.monotonic())
        self.console.step(
            f"{what}: {load.acks.acked:,} acknowledged, longest stall of a partition {longest:.2f} s, "
            f"the oldest record waits since {waited:.2f} s"
        )
        problems = [f"produce: {error}" for error in load.acks.errors]
        if max(longest, waited) > limit_s:
            problems.append(f"{what}: a partition stood still for more than {limit_s} s")
        if problems:
            raise Violation(problems)

    def _audit(self, topic: str, load: SteadyLoad) -> None:
        promised = load.acks.places()
        reader = LogReader(self.cluster.bootstrap, topic, recorded=FinalRead(self.history, topic, number_in))
        found = audit(reader, promised, lambda: len(load.acks), number_of)
        problems = [*(f"produce: {error}" for error in load.acks.errors), *found.violations]
        if load.acks.acked != len(load.acks):
            problems.append(f"{len(load.acks) - load.acks.acked} records of {topic} were never acknowledged")
        if problems:
            raise Violation(problems)
        self.console.step(f"{topic}: {len(found.places):,} records in the log, {len(promised):,} acknowledged")
