"""Tests of `ottla bench`."""

import tempfile
from pathlib import Path
from xml.etree import ElementTree

import pytest

from harness.assertions import contains, equal
from harness.cli import Cli

pytestmark = pytest.mark.targets("kafka")

_SHORT = ("--duration", "2s", "--warm-up", "500ms", "--record-bytes", 100)


@pytest.mark.full
@pytest.mark.alone
def test_every_bench_workload_is_measured_and_deletes_its_topics(cli: Cli) -> None:
    # A new Kafka cluster can take longer than a whole run to acknowledge its first record.
    cli.fill(cli.topic("warm"), 100)
    with tempfile.TemporaryDirectory() as directory:
        plot = Path(directory) / "plot.svg"
        for workload in ("produce", "e2e", "consume", "replay"):
            command = ("bench", workload, *_SHORT, "--clients", 2, "-p", 3, "--disk-mib", 10, "--plot", plot)
            report = cli.json(*command, "--rate", 1000)
            # Expect about 2,000 records (2 s at 1,000/s), with tolerance for a busy machine.
            equal(1000 <= report["records"] <= 2600, True, f"{workload}: {report['records']} records")
            equal((report["failed"], report["partitions"]), (0, 3), workload)
            latencies = [report[key] for key in ("p50_ms", "p90_ms", "p99_ms", "p99_9_ms", "max_ms")]
            equal(latencies, sorted(latencies), f"{workload}: latencies")
            curves = ElementTree.parse(plot).getroot().findall("{*}polyline[@stroke-width='2']")
            equal(len(curves), 2, f"{workload}: curves of the plot")
    (row,) = cli.run("bench produce", *_SHORT, "--clients", 2).rows
    equal(float(row["RECORDS/S"]) > 1000, True, f"unthrottled: {row}")
    cli.run("topic list --topic", "ottla-bench-*", code=3)
    contains(cli.run("bench consume --topic", cli.topic("empty"), code=3).err, ["has no records"], "empty")


@pytest.mark.full
@pytest.mark.parametrize("acks", ["all", "0"])
def test_bench_replay_writes_whole_batches_to_every_partition(cli: Cli, acks: str) -> None:
    topic = cli.topic("replay", partitions=6)
    report = cli.json(
        "bench", "replay", "--topic", topic, *_SHORT, "--clients", 3, "--batch-bytes", 1000, "--rate", 1000, "-a", acks
    )
    equal((report["failed"], report["records"] % 10), (0, 0), "failed records, and those outside whole batches")
    assert report["requests_per_s"] == pytest.approx(report["records_per_s"] / 10)
    partitions = cli.run("consume", topic, "--from-beginning", "--until-end", "-f", "%p\\n").out.split()
    equal(sorted(set(partitions)), list("012345"), "partitions with records")


@pytest.mark.full
def test_bench_replay_spreads_a_request_over_partitions(cli: Cli) -> None:
    options = [*_SHORT, "--partitions", 12, "--batch-bytes", 0, "--rate", 300]
    report = cli.json("bench", "replay", *options, "--request-partitions", 3)
    equal((report["failed"], report["records"] % 3), (0, 0), "failed records, and those outside whole requests")
    done = cli.run("bench replay", *options, "--request-partitions", 13, code=1)
    contains(done.err, ["13 partitions", "leads only"], "more partitions than a broker leads")


@pytest.mark.full
def test_bench_replay_reports_an_error_code(cli: Cli) -> None:
    done = cli.run("bench replay", *_SHORT, "--rate", 1000, "--config", "max.message.bytes=1000", code=1)
    contains(done.err, ["records failed", "MESSAGE_TOO_LARGE"], "a batch over the topic's limit")


@pytest.mark.full
def test_bench_replay_explains_why_a_compacted_topic_rejects_its_batches(cli: Cli) -> None:
    done = cli.run("bench replay", *_SHORT, "--rate", 1000, "--config", "cleanup.policy=compact", code=1)
    contains(done.err, ["INVALID_RECORD", "no key"], "records without a key")
