"""Browsing, searching, downloading, producing and re-sending records."""

import json
from collections.abc import Callable

import pytest
import requests

from features.console import data
from features.console.messages import download, fill, search, send, values
from harness import topics
from harness.clients.browser import Browser
from harness.clients.librdkafka import read
from harness.clients.web_console import Site
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.waiting import until

pytestmark = pytest.mark.full
SETTINGS = REGISTRY | {"log.cleaner.backoff.ms": "100", "transaction.state.log.num.partitions": "1"}
#: The first integer that a double cannot hold.
_BIG = 2**53 + 1
_MARKUP = '</pre></textarea>"><b id="injected">'


def _texts(*bounds: int) -> list[str]:
    return [str(number) for number in range(*bounds)]


@pytest.fixture(scope="module")
def numbers(shared_cluster: OttlaProcesses) -> str:
    """A topic with the values 0 to 119, one second apart from 2020-01-01, in five of its six partitions."""
    records = (dict(value=str(n), partition=n % 5, timestamp=1_577_836_800_000 + n * 1000) for n in range(120))
    fill(shared_cluster, "numbers", records, 6, batch_num_messages=7)
    return "numbers"


@pytest.mark.quick
def test_pages_are_ordered_across_partitions_and_miss_nothing(site: Site, numbers: str) -> None:
    """provectus/kafka-ui#1840 loses messages between pages; kafbat/kafka-ui#282 sorts only within partitions."""
    assert search(site, numbers) == _texts(119, -1, -1)
    assert [line["value"] for line in download(site, numbers, order="oldest")] == _texts(120)


@pytest.mark.parametrize(("query", "expected"), [
    ({"partition": 1, "offset": 2}, ["11", "6", "1"]),
    ({"partition": 1, "offset": 22, "order": "oldest"}, ["111", "116"]),
    ({"from": "2020-01-01 00:01", "to": "2020-01-01T01:01:02+01:00"}, ["62", "61", "60"]),
    ({"to": 1_577_836_801_000, "partition": "", "offset": ""}, ["1", "0"]),
    ({"from": "2021-01-01"}, []),
    ({"offset": 2**63 - 1, "order": "oldest"}, []),
    ({"cursor": f"0:23-{2**63 - 1},1:9-3,77:0-5"}, ["115"]),
])
def test_a_message_search_starts_at_the_requested_position(
    site: Site, numbers: str, query: dict[str, object], expected: list[str]
) -> None:
    assert search(site, numbers, **query) == expected


def test_a_message_search_with_invalid_parameters_is_rejected(site: Site, numbers: str) -> None:
    offsets = ({"offset": offset} for offset in ("x", -1, -(2**63)))
    for query in ({"from": "yesterday"}, {"order": "random"}, {"cursor": "0:1"}, *offsets):
        assert site.get(f"topics/{numbers}/messages", **query).status == 400, query
    assert site.get(f"topics/{numbers}/messages", partition=6).status == 404
    assert site.post("topics/missing/produce", value="x").status == 404
    assert site.get("topics/missing/messages").status == 404


@pytest.mark.quick
def test_a_message_search_with_a_misspelled_parameter_is_rejected(site: Site, numbers: str) -> None:
    for page in ("messages", "download", "resend"):
        rejected = site.get(f"topics/{numbers}/{page}", feild="id=1")
        assert rejected.status == 400 and "`feild`" in rejected.text and "`field`" in rejected.text, page
        assert site.get(f"topics/{numbers}/{page}", **{"from": "2021-01-01", "to": "2020-01-01"}).status == 400
    assert site.get(f"topics/{numbers}/messages", destination="other").status == 400


@pytest.mark.quick
def test_message_filters_match_and_keep_64_bit_numbers_exact(shared_cluster: OttlaProcesses, site: Site) -> None:
    """redpanda-data/console#630 rounds 64-bit numbers."""
    odd, even = (json.dumps({"order": {"id": number}}) for number in (_BIG, _BIG - 1))
    fill(shared_cluster, "ids", [dict(key="k", value=odd, headers={"trace": "t1"}), dict(key="kk", value=even)])
    for query in ({"field": f"order.id={_BIG}"}, {"key": "k"}, {"header": "trace"}, {"q": "t1"}, {"q": _BIG}):
        assert search(site, "ids", **query) == [odd], query
    assert search(site, "ids", header="trace=t") == search(site, "ids", key="kk", q="t1") == []
    assert download(site, "ids", key="k")[0]["value"] == {"order": {"id": _BIG}}


def test_numbers_are_compared_and_an_unknown_operator_is_an_error(shared_cluster: OttlaProcesses, site: Site) -> None:
    low, high = (json.dumps({"amount": amount}) for amount in (800, 801))
    records = [dict(value=low, headers={"tries": "1"}), dict(value=high, headers={"tries": "10"})]
    fill(shared_cluster, "amounts", records)
    for query in ({"field": "amount>800"}, {"field": "amount != 800"}, {"header": "tries>=2"}):
        assert search(site, "amounts", **query) == [high], query
    for query in ({"field": "amount=>800"}, {"field": "amount>many"}, {"header": "a=1 and b=2"}):
        rejected = site.get("topics/amounts/messages", **query)
        assert rejected.status == 400 and "Write one condition" in rejected.text, query


@pytest.mark.quick
def test_html_in_records_and_search_filters_is_escaped(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "markup", [dict(key=_MARKUP, value=_MARKUP, headers={_MARKUP: _MARKUP})])
    listed = site.get("topics/markup/messages", q=_MARKUP, key=_MARKUP)
    for page in (listed, listed.follow("Edit a copy"), site.get("topics/markup/resend", destination=_MARKUP)):
        assert _MARKUP in page.text and not page.html.select("#injected")
    raw = site.session.get(f"{site.url}topics/markup/value?cursor=0:0-1")
    assert raw.text == _MARKUP and raw.headers["Content-Disposition"].startswith("attachment")


def test_null_empty_and_binary_data_look_different(shared_cluster: OttlaProcesses, site: Site) -> None:
    """tchiotludo/akhq#1864 takes a long for Avro."""
    fill(shared_cluster, "binary", [dict(value=value) for value in (None, b"", b"\xff\xfe", (7).to_bytes(8))])
    assert search(site, "binary", order="oldest") == ["null", "empty", "hex fffe", "hex 0000000000000007"]
    assert search(site, "binary", value_as="integer")[:2] == ["7", "-2"]


@pytest.mark.parametrize("codec", ["none", "zstd"])
def test_a_download_includes_large_records_among_small_ones(
    shared_cluster: OttlaProcesses, site: Site, codec: str
) -> None:
    records = [dict(value=str(n).ljust(900_000 if n % 150 < 3 else 99), partition=n % 2) for n in range(900)]
    fill(shared_cluster, codec, records, 2, compression_type=codec)
    for order in ("newest", "oldest"):
        found = [line["value"] for line in download(site, codec, order=order)]
        assert sorted(found) == sorted(record["value"] for record in records)
    assert "shortened here" in site.get(f"topics/{codec}/messages", cursor="0:0-1").text


def test_a_message_search_crosses_the_offset_gaps_of_a_compacted_topic(
    shared_cluster: OttlaProcesses, site: Site
) -> None:
    """tchiotludo/akhq#4 shows empty pages where compaction has left gaps."""
    config = {"cleanup.policy": "compact", "segment.ms": "50", "min.cleanable.dirty.ratio": "0"}
    topics.create(shared_cluster.bootstrap, "compacted", 1, config)
    records = (dict(key=f"k{n == 700}", value=f"v{n}") for n in range(3000))
    send(shared_cluster, "compacted", records, batch_num_messages=100)

    def compacted() -> bool:
        send(shared_cluster, "compacted", [dict(key="roll", value="")])
        return len(download(site, "compacted", q="v")) == 2

    until("compaction", 60, compacted, poll_s=0.5)
    assert search(site, "compacted", q="v") == ["v2999", "v700"]
    assert search(site, "compacted", q="v", order="oldest") == ["v700", "v2999"]


def test_uncommitted_records_are_hidden_by_default(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "txn", [dict(value="before")])
    producer = data.open_transaction(shared_cluster, "txn", "txn")
    send(shared_cluster, "txn", [dict(value="after")])
    assert search(site, "txn") == ["before"]
    producer.abort_transaction(30)
    site.wait("topics/txn/messages", "after")
    assert search(site, "txn") == ["after", "before"]
    assert search(site, "txn", uncommitted="true") == ["after", "pending", "before"]


@pytest.mark.parametrize(("kind", "schema", "payload"), [
    ("AVRO", '{"type":"record","name":"R","fields":[{"name":"id","type":"long"}]}', bytes.fromhex("8280808080808020")),
    ("PROTOBUF", 'syntax = "proto3"; message R { int64 id = 1; }', bytes.fromhex("00088180808080808010")),
    ("JSON", '{"properties":{"id":{"type":"integer"}}}', b'{"id":%d}' % _BIG),
], ids=["avro", "protobuf", "json"])
def test_records_are_decoded_and_produced_with_their_registered_schemas(
    shared_cluster: OttlaProcesses, site: Site, kind: str, schema: str, payload: bytes
) -> None:
    url = f"{shared_cluster.registry_url(2)}/subjects/{kind}-value/versions"
    schema_id = requests.post(url, json={"schemaType": kind, "schema": schema}, timeout=30).json()["id"]
    framed, unknown = (number.to_bytes(5) + payload for number in (schema_id, 999))
    fill(shared_cluster, kind, [dict(value=framed), dict(value=unknown)])
    assert str(_BIG) in values(site.get(f"topics/{kind}/messages", field=f"id={_BIG}"))[0]
    assert "schema 999 is not registered" in site.get(f"topics/{kind}/messages").text

    rejected = site.get(f"topics/{kind}/produce").submit("Produce", value='{"id":"x"}')
    assert rejected.status == 400 and '{"id":"x"}' in rejected.texts("textarea")
    assert rejected.submit("Produce", value=f'{{"id":{_BIG}}}').status == 200
    assert values(site.get(f"topics/{kind}/messages", value_as="hex"))[0].split() == ["hex", framed.hex()]
    assert "could not judge them: 1 " in site.get(f"topics/{kind}/messages", field="id=1").text
    with pytest.raises(requests.RequestException):
        download(site, kind, field="id")
    lines = download(site, kind, field="id", skip_invalid="true")
    assert [(line["offset"], line["value_schema"]["id"]) for line in lines] == [(0, schema_id), (2, schema_id)]


@pytest.mark.quick
def test_an_unedited_copy_and_a_download_give_the_same_records(shared_cluster: OttlaProcesses, site: Site) -> None:
    url = f"{shared_cluster.registry_url(1)}/subjects/events-value/versions"
    proto = 'syntax = "proto3"; message Paid { int64 order = 1; } message Refunded { int64 order = 1; }'
    old, _ = (
        requests.post(url, json={"schemaType": "PROTOBUF", "schema": text}, timeout=30).json()["id"].to_bytes(5)
        for text in (proto, proto + " message Later {}")
    )
    headers = [("none", None), ("lines", b"a\r\nb"), ("raw", b"\xff"), ("plain", b"x")]
    # A Refunded of the older schema, a Paid with an unknown field, and data without a schema.
    payloads = [old + b"\x02\x02\x08\x07", old + b"\0\x08\x07\x18\x01", b"MSH|1\rPID|2\r", b"[1,\n2]", b"", None]
    fill(shared_cluster, "events", [dict(key=value, value=value, headers=headers) for value in payloads])
    fill(shared_cluster, "loaded", [])
    lines = site.session.get(f"{site.url}topics/events/download?order=oldest", timeout=60).content
    shared_cluster.cli.run("produce loaded -i json --schema-registry", shared_cluster.registry_url(1), stdin=lines)
    for offset in range(len(payloads)):
        assert site.get("topics/events/produce", cursor=f"0:{offset}-{offset + 1}").submit("Produce").status == 200
    events, loaded = (
        [(message.key(), message.value(), message.headers()) for message in read(shared_cluster.bootstrap, topic)]
        for topic in ("events", "loaded")
    )
    assert loaded == [(value, value, headers) for value in payloads] and events == 2 * loaded


def test_dead_letters_can_be_resent_to_their_original_partitions(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "work", [], 3)
    connect = [("__connect.errors.topic", "work"), ("__connect.errors.partition", "2"), ("trace", None)]
    spring = {"kafka_dlt-original-topic": "work", "kafka_dlt-original-partition": (1).to_bytes(4)}
    fill(shared_cluster, "dead", [dict(key="k", value=b"\xff\r", headers=connect), dict(key="k", headers=spring), {}])
    assert "Enter a destination" in site.get("topics/dead/resend").text
    preview = site.get("topics/dead/resend", key="k", cursor="0:0-9", confirmed="true")
    assert "2 messages to work" in preview.text and not download(site, "work")

    send(shared_cluster, "dead", [dict(key="k", value="after the preview", headers=connect)])
    assert "acknowledged 2 messages to work" in preview.submit("Send these messages").text
    found = [(copy.partition(), copy.value(), copy.headers()) for copy in read(shared_cluster.bootstrap, "work")]
    assert found == [(1, None, None), (2, b"\xff\r", [("trace", None)])]
    assert "acknowledged No messages" in preview.submit("Send these messages").text

    fill(shared_cluster, "dlq.bare", [dict(headers={"__dlq.errors.topic": "work", "__dlq.errors.offset": "0"})])
    assert "only the position of its record" in site.get("topics/dlq.bare/resend").text


@pytest.mark.quick
def test_a_resend_and_a_replay_share_their_place(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "shared", [dict(key="k", value="1"), dict(key="other", value="x")])
    fill(shared_cluster, "sink", [])
    replay = "topic replay shared --to sink --key k"
    assert shared_cluster.cli.json(replay)["records"] == 1
    send(shared_cluster, "shared", [dict(key="k", value="2")])
    preview = site.get("topics/shared/resend", key="k", destination="sink")
    assert "acknowledged 1 message to sink" in preview.submit("Send these messages").text
    assert shared_cluster.cli.json(replay)["records"] == 0
    assert search(site, "sink", order="oldest") == ["1", "2"]
    assert "2 messages to sink" in preview.submit("Start from the beginning").text


def test_a_resend_stops_before_a_rejected_message_or_leaves_it_out(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "sizes", [dict(value=value) for value in ("a", "b", 1000 * "x", "c")])
    topics.create(shared_cluster.bootstrap, "narrow", 1, {"max.message.bytes": "500"})
    stopped = site.get("topics/sizes/resend", destination="narrow").submit("Send these messages")
    assert stopped.status == 400 and "Offset 2 of partition 0" in stopped.text and "2 messages to" in stopped.text
    done = site.get("topics/sizes/resend", destination="narrow", skip_invalid="true").submit("Send these messages")
    assert "1 left out" in done.text and search(site, "narrow", order="oldest") == ["a", "b", "c"]


def test_a_large_resend_continues_where_it_stopped(shared_cluster: OttlaProcesses, site: Site) -> None:
    fill(shared_cluster, "loop", (dict(value=str(n), partition=n % 2) for n in range(10_003)), 2)
    page = site.get("topics/loop/resend", destination="loop").submit("Send these messages")
    page = page.submit("Preview the next messages").submit("Send these messages")
    assert "acknowledged 3 messages to loop" in page.text
    assert sorted(line["value"] for line in download(site, "loop")) == sorted(2 * _texts(10_003))


def test_a_message_search_names_unavailable_partitions_and_can_retry_them(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    cluster = start_cluster()
    site = Site(cluster.nodes[1].http)
    topics.assign(cluster.bootstrap, "t", [[1], [2]])
    send(cluster, "t", [dict(value=str(n), partition=n) for n in range(2)])
    cluster.kill(2)
    page = site.get("topics/t/messages")
    assert values(page) == ["0"] and "Unavailable partitions: 1 " in page.text
    assert site.get("topics/t/download").status == 503
    cluster.restart(2)
    until("the other partition", 30, lambda: values(page.submit("Continue")) == ["1"])


def test_message_search_and_paging_work_in_a_browser(browser: Browser, site: Site, numbers: str) -> None:
    browser.open(f"{site.url}topics/{numbers}/messages")
    browser.click("Continue")
    browser.wait_text("Read 100 of 120 offsets")
    assert len(browser.all(".record")) == 100
    browser.fill(q="117")
    browser.click("Search")
    browser.wait_text("Read 120 of 120 offsets")
    assert browser.driver.current_url.endswith("/messages?q=117") and len(browser.all(".record")) == 1


def test_the_live_tail_pauses_and_resumes(shared_cluster: OttlaProcesses, browser: Browser, site: Site) -> None:
    """provectus/kafka-ui#1024 does not show messages that arrive after the page was opened."""
    fill(shared_cluster, "tail", [], 2)
    browser.open(f"{site.url}topics/tail/messages?order=live&q=wanted")
    send(shared_cluster, "tail", [dict(value="wanted-1", partition=0), dict(value="other")])
    browser.wait_text("wanted-1")
    browser.click("Pause")
    send(shared_cluster, "tail", [dict(value=f"wanted-2{_MARKUP}", partition=1)])
    browser.click("Continue")
    browser.wait_text("wanted-2")
    assert [cell.text for cell in browser.all(".record summary > :last-child")] == [f"wanted-2{_MARKUP}", "wanted-1"]


def test_changing_the_destination_topic_of_a_resend_requires_a_new_preview(
    shared_cluster: OttlaProcesses, browser: Browser, site: Site, numbers: str
) -> None:
    fill(shared_cluster, "copies", [])
    browser.open(f"{site.url}topics/{numbers}/resend?q=117&destination={numbers}")
    browser.find("#confirm")
    browser.fill(destination="copies")
    assert not browser.all("#confirm")
    browser.click("Update the preview")
    browser.click("Send these messages")
    browser.wait_text("Sent and acknowledged")
    assert search(site, "copies") == ["117"]
