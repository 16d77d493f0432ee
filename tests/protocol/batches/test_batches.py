"""Ottla treats every generated batch as Kafka does, except where `expected` says otherwise.

See crates/common/records/src/admit.rs.
kafka.tsv holds what Apache Kafka 4.3.1 did. The full tier checks the table against the real one, and with
`UPDATE_TABLES=1` rewrites it.
"""

import csv
import os
import subprocess
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import OffsetSpec

from harness import topics
from harness.clients import java
from harness.cluster import Cluster
from harness.codes import Code
from harness.kafka import QUICK_JVM, KafkaNodes, kafka_home
from protocol.batches.cases import CODECS, TIMES, TOPICS, Case, batch, generate, records, zstd_stream
from protocol.batches.observe import Outcome, observe

TABLE = Path(__file__).with_name("kafka.tsv")
#: Kafka stores these although some consumer cannot read them. Ottla stores the same records in a readable form.
REWRITTEN = ("offset deltas", "gzip: two streams", "snappy: little-endian versions", "snappy: version")


def expected(case: Case, kafka: dict[str, str]) -> dict[str, str]:
    """Derives Ottla's expected result for a case from Kafka's row in kafka.tsv."""
    row = kafka | {"unreadable by": "-"}
    codec = str(case.batch.attributes & 7)
    if any(name in case.name for name in REWRITTEN):
        return row | {"error": "0", "attributes": codec, "max timestamp": str(max(TIMES))}
    # Kafka's UNKNOWN_SERVER_ERROR is an exception from a codec. Neither code is retriable.
    if kafka["unreadable by"] != "-" or kafka["error"] == "-1":
        row |= {"error": str(Code.INVALID_RECORD), "attributes": "-", "max timestamp": "-"}
        return row | {"record errors": "0,1,2" if "header key" in case.name else "-"}
    # Kafka keeps a producer's delete horizon and unused bits, and with the LogAppendTime bit its max timestamp.
    if ": bit " in case.name and kafka["error"] == "0":
        return row | {"attributes": codec, "max timestamp": str(max(TIMES))}
    return row


def observe_all(cluster: Cluster) -> dict[str, list[Outcome]]:
    """Runs all cases and returns their outcomes by topic, in partition order."""
    cases, bootstrap = generate(), cluster.bootstrap
    return {topic: observe(bootstrap, topic, [case for case in cases if case.topic == topic]) for topic in TOPICS}


@pytest.fixture(scope="module")
def outcomes(shared_cluster: Cluster) -> dict[str, list[Outcome]]:
    return observe_all(shared_cluster)


@pytest.mark.full
@pytest.mark.kafka_home
def test_the_table_of_expected_batch_outcomes_matches_a_real_kafka() -> None:
    with KafkaNodes(kafka_home(), jvm=QUICK_JVM) as cluster:
        rows = [outcome.row() for found in observe_all(cluster).values() for outcome in found]
    lines = ["\t".join(fields) for fields in [rows[0].keys(), *map(dict.values, rows)]]
    if os.environ.get("UPDATE_TABLES"):
        TABLE.write_text("\n".join(lines) + "\n")
    assert lines == TABLE.read_text().splitlines()


@pytest.mark.parametrize("topic", TOPICS)
def test_every_generated_batch_gets_kafkas_response_and_is_stored_as_kafka_stores_it(
    outcomes: dict[str, list[Outcome]], topic: str
) -> None:
    table = {row["case"]: row for row in csv.DictReader(TABLE.read_text().splitlines(), delimiter="\t")}
    wrong = []
    for outcome in outcomes[topic]:
        wanted = expected(outcome.case, table[outcome.case.name])
        if outcome.row() != wanted:
            wrong.append(f"{list(outcome.row().values())} instead of {list(wanted.values())[1:]}")
    assert not wrong, f"{len(wrong)} cases differ:\n" + "\n".join(wrong)


def test_batches_with_common_compression_framings_are_not_recompressed(outcomes: dict[str, list[Outcome]]) -> None:
    for outcome in outcomes["plain"]:
        if outcome.error == 0 and not any(name in outcome.case.name for name in (*REWRITTEN, "stream", "skippable")):
            assert outcome.stored[61:] == outcome.case.batch.records, outcome.case.name


def test_a_timestamp_lookup_finds_the_record_in_every_kind_of_batch(
    shared_cluster: Cluster, outcomes: dict[str, list[Outcome]]
) -> None:
    plain, admin = outcomes["plain"], topics.admin(shared_cluster.bootstrap)
    stored = [TopicPartition("plain", n) for n, o in enumerate(plain) if o.error == 0 and o.case.times == TIMES]
    for spec in OffsetSpec.for_timestamp(TIMES[0] + 1), OffsetSpec.max_timestamp():
        for partition, future in admin.list_offsets(dict.fromkeys(stored, spec)).items():
            found = future.result(30)
            assert (found.offset, found.timestamp) == (1, TIMES[1]), plain[partition.partition].case.name


@pytest.mark.kafka_home
def test_the_java_client_reads_every_stored_batch(outcomes: dict[str, list[Outcome]]) -> None:
    stored = [outcome for outcome in outcomes["plain"] + outcomes["recompressed"] if outcome.error == 0]
    command = java.command(TABLE.with_name("Read.java"))
    printed = subprocess.check_output(command, input="\n".join(outcome.stored.hex() for outcome in stored), text=True)
    for outcome, line in zip(stored, printed.splitlines(), strict=True):
        case = outcome.case
        assert line == "".join(f"{n} {time} {len(case.value)};" for n, time in enumerate(case.times)), case.name


@pytest.mark.full
def test_zstd_batches_fit_the_default_buffer_of_librdkafka(cluster: Cluster) -> None:
    cases = [
        Case("huge", batch("zstd", compress(b"".join(records(value=value)))), value=value)
        for compress, value in ((zstd_stream, bytes(33_000_000)), (CODECS["zstd"], bytes(34_000_000)))
    ]
    found = [(outcome.error, outcome.unreadable) for outcome in observe(cluster.bootstrap, "plain", cases)]
    assert found == [(0, []), (Code.INVALID_RECORD, [])]
