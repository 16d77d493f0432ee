"""Consumers that are stuck, after questions that Kafka's users often ask, and healthy ones that look similar."""

import signal
from collections.abc import Callable
from dataclasses import dataclass

from confluent_kafka import Consumer, TopicPartition

from features.diagnosis.stage import Stage

_SHORT_POLL = {"max__poll__interval__ms": 8000, "session__timeout__ms": 6000, "heartbeat__interval__ms": 2000}
_SHORT_SESSION = {"session__timeout__ms": 6000, "heartbeat__interval__ms": 2000}


@dataclass(frozen=True)
class Scenario:
    name: str
    begin: Callable[[Stage], None]
    #: The expected cause, or `None` for a healthy group.
    cause: str | None


SCENARIOS: list[Scenario] = []


def scenario(cause: str | None) -> Callable[[Callable[[Stage], None]], None]:
    return lambda begin: SCENARIOS.append(Scenario(begin.__name__.replace("_", "-"), begin, cause))


def commit(stage: Stage, offset: int) -> None:
    consumer = Consumer({"bootstrap.servers": stage.cluster.bootstrap, "group.id": stage.name})
    consumer.commit(offsets=[TopicPartition(stage.name, 0, offset)], asynchronous=False)
    consumer.close()


@scenario("slow-handler")
def hangs_in_librdkafka(stage: Stage) -> None:
    stage.topic()
    stage.start("librdkafka", poison="hang")


@scenario("slow-handler")
def hangs_in_java(stage: Stage) -> None:
    stage.topic(3)
    stage.start("java", poison="hang")


@scenario("slow-handler")
def hangs_in_kafka_python(stage: Stage) -> None:
    stage.topic()
    stage.start("kafka-python", poison="hang", commit=1)


@scenario("slow-handler")
def evicted_in_librdkafka(stage: Stage) -> None:
    stage.topic()
    stage.start("librdkafka", work=10, commit=1, **_SHORT_POLL)


@scenario("slow-handler")
def evicted_from_a_consumer_group_in_java(stage: Stage) -> None:
    stage.topic()
    stage.start("java", work=0.025, commit=1, group__protocol="consumer", max__poll__interval__ms=8000)


@scenario("slow-handler")
def evicted_in_kafka_python(stage: Stage) -> None:
    stage.topic()
    stage.start("kafka-python", work=10, commit=1, **_SHORT_POLL)


@scenario("slow-handler")
def share_consumer_hangs(stage: Stage) -> None:
    stage.topic()
    stage.cli.run(f"config set group/{stage.name} share.auto.offset.reset=earliest")
    stage.start("java", share=True, poison="hang")


@scenario("crash-loop")
def crashes_in_librdkafka(stage: Stage) -> None:
    stage.topic(3, 300)
    stage.supervise("librdkafka", poison="exit", commit=1, **_SHORT_SESSION)


@scenario("crash-loop")
def closes_after_an_exception_in_java(stage: Stage) -> None:
    stage.topic()
    stage.start("java", poison="raise", commit=1)


@scenario("crash-loop")
def retries_for_ever_in_java(stage: Stage) -> None:
    stage.topic()
    stage.start("java", poison="retry")


@scenario("endless-rebalances")
def health_check_joins_the_group(stage: Stage) -> None:
    stage.topic(3)
    stage.feed([0, 1, 2])
    stage.start("librdkafka")
    stage.supervise("kafka-python", pause_s=2, run=1)


@scenario("not-fetching")
def paused_in_librdkafka(stage: Stage) -> None:
    stage.topic(2)
    stage.start("librdkafka", pause="all")


@scenario("not-fetching")
def paused_in_kafka_python(stage: Stage) -> None:
    stage.topic()
    stage.start("kafka-python", pause="all")


@scenario("not-fetching")
def pauses_one_of_two_partitions(stage: Stage) -> None:
    stage.topic(2)
    stage.feed([0, 1])
    stage.start("librdkafka", pause="first")


@scenario("slow-handler")
def is_frozen(stage: Stage) -> None:
    stage.topic()
    stage.feed([0])
    process = stage.start("kafka-python", **_SHORT_SESSION)
    stage.repeat(lambda: process.signal(signal.SIGSTOP), 3600, delay_s=20)


@scenario("crash-loop")
def crashes_with_the_default_session_timeout(stage: Stage) -> None:
    stage.topic()
    stage.supervise("librdkafka", poison="exit", commit=1)


@scenario("idle-members")
def three_members_for_two_partitions(stage: Stage) -> None:
    stage.topic(2)
    for _ in range(3):
        stage.start("librdkafka", group__protocol="consumer")


@scenario("started-at-latest")
def starts_at_latest_in_java(stage: Stage) -> None:
    stage.topic(2)
    stage.start("java", auto__offset__reset="latest")


@scenario("started-at-latest")
def share_group_starts_at_latest(stage: Stage) -> None:
    stage.topic()
    stage.start("java", share=True)


@scenario("offset-lost")
def offset_is_lost_to_retention(stage: Stage) -> None:
    stage.topic()
    commit(stage, 100)
    stage.cli.run(f"topic delete-records {stage.name}:0 --before-offset 1500 --yes")
    stage.start("kafka-python", auto__offset__reset="latest")


@scenario("offset-beyond-end")
def offset_is_beyond_the_end(stage: Stage) -> None:
    stage.topic(records=30)
    commit(stage, 500)
    stage.start("librdkafka", auto__offset__reset="latest")


@scenario("missing-topic")
def topic_is_misspelt_in_librdkafka(stage: Stage) -> None:
    stage.start("librdkafka", topic="ordres")


@scenario("missing-topic")
def topic_is_misspelt_in_kafka_python(stage: Stage) -> None:
    stage.start("kafka-python", topic="paymnets")


@scenario("open-transaction")
def waits_for_a_transaction(stage: Stage) -> None:
    stage.topic()
    producer = stage.producer(transactional__id=stage.name, transaction__timeout__ms="600000")
    producer.init_transactions(60)
    producer.begin_transaction()
    producer.produce(stage.name, b"x")
    producer.flush(30)
    stage.repeat(lambda: producer.poll(0), 5)
    stage.start("librdkafka")


@scenario("throttled")
def is_throttled(stage: Stage) -> None:
    stage.topic(records=20_000)
    stage.cli.run(f"quota set --client-id {stage.name} consumer_byte_rate=2000")
    stage.start("librdkafka", client__id=stage.name, max__partition__fetch__bytes=10_000)


@scenario("hot-partition")
def one_key_gets_most_records(stage: Stage) -> None:
    stage.topic(3, 0)
    stage.feed([0] * 20 + [1, 2])
    for _ in range(3):
        stage.start("librdkafka", work=0.2, auto__commit__interval__ms=2000)


@scenario("duplicate-instance-id")
def two_processes_have_one_instance_id(stage: Stage) -> None:
    stage.topic(2)
    stage.start("librdkafka", group__instance__id="pod")
    stage.repeat(lambda: stage.start("librdkafka", group__instance__id="pod"), 3600, delay_s=10)


@scenario("join-refused")
def session_timeout_is_too_short(stage: Stage) -> None:
    stage.topic()
    stage.start("librdkafka", session__timeout__ms=2000, heartbeat__interval__ms=500)


@scenario(None)
def idle(stage: Stage) -> None:
    stage.topic(3)
    stage.start("librdkafka")


@scenario(None)
def idle_on_an_empty_topic(stage: Stage) -> None:
    stage.topic(records=0)
    stage.start("kafka-python", auto__offset__reset="latest")


@scenario(None)
def busy_in_java(stage: Stage) -> None:
    stage.topic(3)
    stage.feed([0, 0, 0, 0, 1, 2])
    stage.start("java", group__protocol="consumer")


@scenario(None)
def batch_job(stage: Stage) -> None:
    stage.topic()
    stage.feed([0])
    stage.supervise("librdkafka", pause_s=12, run=3)


@scenario(None)
def batch_job_between_runs(stage: Stage) -> None:
    stage.topic()
    stage.feed([0])
    stage.start("kafka-python", run=3)


@scenario(None)
def keeps_its_offsets_elsewhere(stage: Stage) -> None:
    stage.topic(2)
    stage.feed([0])
    stage.start("librdkafka", commit="never", seek=1000)


@scenario(None)
def never_commits_in_java(stage: Stage) -> None:
    stage.topic(2)
    stage.start("java", commit="never")


@scenario(None)
def commits_every_thousand_records(stage: Stage) -> None:
    stage.topic(records=2500)
    stage.start("librdkafka", commit=1000)


@scenario(None)
def works_off_a_backlog(stage: Stage) -> None:
    stage.topic(3, 9000)
    stage.start("librdkafka", work=0.05)


@scenario(None)
def takes_most_of_a_minute_for_a_poll(stage: Stage) -> None:
    stage.topic()
    stage.start("java", work=0.09)


@scenario(None)
def rolling_restart(stage: Stage) -> None:
    stage.topic(3)
    stage.feed([0, 1, 2])
    strategy = {"partition__assignment__strategy": "cooperative-sticky"}
    old = [stage.start("librdkafka", **strategy) for _ in range(3)]

    def replace_one() -> None:
        if old:
            process = old.pop()
            process.signal(signal.SIGTERM)
            process.wait(30)
            stage.start("librdkafka", **strategy)

    stage.repeat(replace_one, 8, delay_s=20)


@scenario(None)
def share_group_keeps_up(stage: Stage) -> None:
    stage.topic(records=0)
    stage.cli.run(f"config set group/{stage.name} share.auto.offset.reset=earliest")
    stage.feed([0])
    stage.start("java", share=True)
