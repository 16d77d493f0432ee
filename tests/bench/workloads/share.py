"""The rate of share consumers, and the brokers' CPU time for them."""

from collections.abc import Iterator

from bench.clients import java
from bench.measurement import Measurement
from bench.run import Run
from harness import topics
from harness.protocol.brokers import GROUP, Brokers
from harness.protocol.queues import SETTINGS, create_group

#: Heartbeats are frequent, because Kafka assigns no partition before the second one and the tool counts that time.
_SETTINGS = {key: value for key, value in SETTINGS.items() if key.startswith("group.share.")}
_TOPIC = "queue"
_RECORDS = 1_500_000


def setup(run: Run, *, records: int = _RECORDS, record_bytes: int = 100) -> None:
    """Starts a cluster and fills the topic."""
    cluster = run.start(_SETTINGS)
    topics.create(cluster.bootstrap, _TOPIC, partitions=3)
    Brokers(cluster).coordinator("any", GROUP)  # Creates the offsets topic outside the measurement.
    java.produce(run, _TOPIC, records, record_bytes)


def measure(run: Run, *, records: int = _RECORDS, members: int = 3) -> Iterator[Measurement]:
    """Consumes a topic of three partitions with `kafka-share-consumer-perf-test.sh`, as a new share group."""
    options = [f"--group={create_group(Brokers(run.cluster))}", f"--threads={members}", "--timeout=60000"]
    before = run.cluster.cpu_seconds()
    output = java.perf_test(run, "share-consumer", _TOPIC, records, *options)
    rate, consumed = map(float, output.splitlines()[-1].split(",")[4:6])
    assert consumed >= records, output
    yield Measurement("records/s", rate, more_is_better=True)
    yield Measurement("broker CPU, ns/record", (run.cluster.cpu_seconds() - before) * 1e9 / consumed)
