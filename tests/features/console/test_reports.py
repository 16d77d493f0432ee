"""Scenarios in which other Kafka consoles have failed, from their public bug reports."""

import json

import pytest
import requests
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import ConfigResource

from features.console import data
from features.console.messages import download, fill, search
from harness import topics
from harness.clients import librdkafka
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.protocol.classic_group import Group

pytestmark = pytest.mark.full
SETTINGS = REGISTRY | {
    "offsets.topic.num.partitions": "3", "transaction.state.log.num.partitions": "1",
    "ottla.metrics.sample.interval.ms": "500", "group.initial.rebalance.delay.ms": "0",
}


def test_messages_are_shown_if_a_topic_ends_in_transaction_markers_and_aborted_records(
    shared_cluster: OttlaProcesses, site: Site
) -> None:
    """obsidiandynamics/kafdrop#64 shows no messages of a topic that is written in transactions."""
    fill(shared_cluster, "markers", [])
    producer = Producer({"bootstrap.servers": shared_cluster.bootstrap, "transactional.id": "markers"})
    producer.init_transactions(30)
    for value, count in (("first", 1), ("aborted", 200), ("second", 1), ("aborted", 200)):
        producer.begin_transaction()
        librdkafka.send(producer, "markers", [dict(value=value)] * count)
        (producer.abort_transaction if value == "aborted" else producer.commit_transaction)(30)
    site.wait("topics/markers/messages", "Read 406 of 406 offsets")
    assert search(site, "markers") == ["second", "first"]
    assert search(site, "markers", order="oldest", offset=1) == ["second"]
    assert "not available" in site.get("topics/markers/messages", cursor="0:405-406").text


def test_a_search_finds_text_that_the_producer_wrote_with_json_escapes(
    shared_cluster: OttlaProcesses, site: Site
) -> None:
    """kafbat/kafka-ui#1844 misses characters that the producer escaped, as Python does by default."""
    values = [json.dumps({"to": "東京 😀"}), r'{"to":"K\u00D6LN \u003cb\u003e a\/b"}', r'{"to":"\\u6771"}']
    fill(shared_cluster, "escapes", [dict(value=value) for value in values])
    for text, index in (("東", 0), ("京 😀", 0), ("KÖLN <b> a/b", 1), (r"\u00D6", 1)):
        assert search(site, "escapes", q=text, value_as="text") == [values[index]], text
    assert search(site, "escapes", q="東") == [r'{"to": "東京 \ud83d\ude00"}']


def test_null_and_repeated_headers_are_kept(shared_cluster: OttlaProcesses, site: Site) -> None:
    """tchiotludo/akhq#56 fails on a null header value, and #1257 keeps one header for each name."""
    headers = [("hop", b"b"), ("hop", b"a=1"), ("none", None), ("empty", b""), ("raw", b"\xff\x00")]
    fill(shared_cluster, "headers", [dict(value="v", headers=headers)])
    page = site.get("topics/headers/messages", header="hop=a=1")
    assert page.texts(".header") == ["hop b", "hop a=1", "none null", "empty empty", "raw hex ff00"]
    assert search(site, "headers", header="none") == ["v"] and search(site, "headers", header="none=") == []
    site.get("topics/headers/resend", destination="headers").submit("Send these messages")
    copy, original = (line["headers"] for line in download(site, "headers"))
    assert copy == original and [list(header.values())[1] for header in copy] == ["b", "a=1", None, "", "/wA="]


def test_a_search_by_start_time_is_correct_with_unordered_timestamps(
    shared_cluster: OttlaProcesses, site: Site
) -> None:
    """tchiotludo/akhq#826 misses records inside the chosen time, and shows some outside it."""
    times = [1000, 9000, 2000, -1, 5000, 4999, 7000]
    fill(shared_cluster, "unordered", [dict(value=str(ms), timestamp=ms) for ms in times], batch_num_messages=2)
    for query in ({}, {"q": "000"}):
        assert search(site, "unordered", **{"from": "1970-01-01 00:00:05"}, **query) == ["7000", "5000", "9000"]
    assert site.get("topics/unordered/messages", q="-1").texts(".record summary > :first-child") == ["no timestamp"]


def test_avro_decimals_and_nulls_are_shown_and_found(shared_cluster: OttlaProcesses, site: Site) -> None:
    """provectus/kafka-ui#4155 shows a decimal's bytes; kafbat/kafka-ui#1393 and #630 lose null fields."""
    decimal = {"type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2}
    schema = {"type": "record", "name": "Payment", "fields": [{"name": "amount", "type": ["null", decimal]}]}
    url = f"{shared_cluster.registry_url(1)}/subjects/payments-value/versions"
    frame = requests.post(url, json={"schema": json.dumps(schema)}, timeout=30).json()["id"].to_bytes(5)
    fill(shared_cluster, "payments", [dict(value=frame + payload) for payload in (b"\x02\x04\xf0\x26", b"\x00")])
    assert search(site, "payments", field="amount=-40.58") == ['{"amount":-40.58}']
    assert search(site, "payments", field="amount=null") == ['{"amount":null}']


def test_the_page_of_a_schema_subject_with_slashes_in_its_name_loads(
    shared_cluster: OttlaProcesses, site: Site
) -> None:
    """kafbat/kafka-ui#848 and tchiotludo/akhq#1916 cannot open it; redpanda-data/console#1674 breaks its links."""
    imported, subjects = "acme/v1/money.proto", f"{shared_cluster.registry_url(1)}/subjects"
    references = [{"name": imported, "subject": imported, "version": 1}]
    for subject, text, wanted in (
        (imported, "message Money {}", []), ("prices", f'import "{imported}"; message P {{ Money m = 1; }}', references)
    ):
        body = {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; {text}', "references": wanted}
        requests.post(f"{subjects}/{subject.replace('/', '%2F')}/versions", json=body, timeout=30).raise_for_status()
    for page in (site.get("registry"), site.get("registry").follow("prices")):
        assert page.follow(imported).texts("h1") == [imported]


def test_the_page_of_a_group_with_an_undecodable_assignment_loads(shared_cluster: OttlaProcesses, site: Site) -> None:
    """redpanda-data/console#21 fails on an assignment that is not in the consumer protocol's format."""
    data.lagging_group(shared_cluster, "custom", "custom")
    member, _ = Group(shared_cluster.bootstrap, "custom", "custom").stable(SessionTimeoutMs=60_000)
    page = site.wait("groups?q=custom", "Stable").follow("custom")
    assert member in page.text and page.column("Lag", "#partitions") == ["6"]


def test_each_kind_of_offset_reset_respects_the_log_start_offset(shared_cluster: OttlaProcesses, site: Site) -> None:
    """kafbat/kafka-ui#409 resets to the latest offset, whichever kind is chosen. Partition 1 is empty."""
    admin = topics.admin(shared_cluster.bootstrap)
    fill(shared_cluster, "trimmed", [], 2)
    data.produce(shared_cluster, "trimmed", 10)
    for deletion in admin.delete_records([TopicPartition("trimmed", 0, 3)]).values():
        deletion.result(30)
    librdkafka.commit(admin, "trimmed", "trimmed", 1, 0)
    assert search(site, "trimmed", order="oldest", offset=1) == [str(number) for number in range(3, 10)]
    for query, expected in (
        (dict(to="time", time="2021-01-01"), 10), (dict(to="earliest"), 3), (dict(to="offset", offset=5), 5),
        (dict(to="time", time="2019-01-01"), 3), (dict(to="shift", shift=-(2**63)), 3),
    ):
        site.get("groups/reset", id="trimmed", **query).submit("Apply these offsets")
        assert data.committed(shared_cluster, "trimmed") == [expected, 0], query


def test_editing_one_config_in_the_console_keeps_the_other_configs(shared_cluster: OttlaProcesses, site: Site) -> None:
    """kafbat/kafka-ui#1765 resets a topic's other configs to their defaults."""
    configs = {"cleanup.policy": "compact,delete", "max.message.bytes": "2000", "retention.bytes": str(2**53 + 1)}
    topics.create(shared_cluster.bootstrap, "tuned", 1, configs)
    for key in (*configs, "segment.ms"):
        assert site.get("topics/tuned/settings", edit=key).submit("Save").status == 200
    admin = topics.admin(shared_cluster.bootstrap)
    (described,) = admin.describe_configs([ConfigResource("topic", "tuned")]).values()
    assert {key: described.result(10)[key].value for key in configs} == configs
