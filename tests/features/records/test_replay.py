"""`ottla topic replay`."""

import time
from collections.abc import Callable

import pytest

from features.records.sites import Site
from harness.assertions import contains
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.waiting import until


def _letter(value: str, topic: str, partition: int = 0, **headers: str) -> dict[str, object]:
    origin = {"__connect.errors.topic": topic, "__connect.errors.partition": str(partition)}
    return dict(key="k", value=value, headers=origin | headers)


def test_dead_letters_return_to_their_origin_once(here: Site) -> None:
    here.fill("work", [], 3)
    spring = {"kafka_dlt-original-topic": "work", "kafka_dlt-original-partition": (1).to_bytes(4)}
    here.fill("work-dlq", [_letter("a", "work", 2, attempts="3", trace="t"), dict(value="b", headers=spring)])
    replay = ("topic replay work-dlq --drop-header attem* --set-header by=me",)
    assert here.cli.json(*replay, "--dry-run")["records"] == 2 and here.records("work") == []
    assert [row["partition"] for row in here.cli.json(*replay)["partitions"]] == [1, 2]
    found = [(partition, value, headers) for partition, _, _, value, headers in here.records("work")]
    assert found == [(1, b"b", [("by", b"me")]), (2, b"a", [("trace", b"t"), ("by", b"me")])]

    here.send("work-dlq", [_letter("c", "work")])
    assert [here.cli.json(*replay)["records"] for _ in range(2)] == [1, 0]
    assert here.cli.json(*replay, "--key", "k", "--dry-run")["records"] == 2, "other filters have another place"
    assert here.cli.json(*replay, "--reset")["old_offsets"] == [{"partition": 0, "offset": 3}]
    assert here.cli.json(*replay)["records"] == 3


def test_a_replay_stops_right_before_a_record_that_it_cannot_send(here: Site) -> None:
    here.fill("small", [], max_message_bytes="500")
    values = [str(n).ljust(1000 if n in (11, 14, 19) else 1).encode() for n in range(20)]
    here.fill("small-dlq", [dict(value=value) if value == b"2" else _letter(value, "small") for value in values])
    replay = "topic replay small-dlq"
    stopped = here.cli.run(replay, code=1)
    contains(stopped.all, ["replayed 2 records", "small-dlq-0 offset 2 cannot be sent"], str(stopped))
    place = here.cli.json(replay, code=1)["place"]
    here.cli.run("group reset-offsets", place, "--topic", "small-dlq", "--to-offset", 3, "--execute")
    stopped = here.cli.run(replay, code=1)
    contains(stopped.all, ["replayed 8 records", "offset 11 cannot be sent", "MESSAGE_TOO_LARGE"], str(stopped))
    report = here.cli.json(replay, "--skip-invalid")
    assert (report["records"], report["skipped"], report["read"][0]["next"]) == (6, 3, 20)
    assert here.values("small") == [value for value in values if len(value) < 1000 and value != b"2"]
    assert here.cli.json(replay)["skipped"] == 0


def test_a_place_is_not_blamed_for_the_errors_of_other_commands(here: Site) -> None:
    here.fill("blameless", [dict(value="v")])
    place = here.cli.json("topic replay blameless --to blameless")["place"]
    here.cli.run("topic replay blameless --to missing", code=3)
    until("the diagnosis", 30, lambda: "only holds the place" in here.cli.run("group describe", place).out, 0.5)


def test_a_run_ends_where_the_source_ended_and_says_what_was_deleted(here: Site) -> None:
    here.fill("loop", [dict(value=str(n)) for n in range(3)])
    assert here.cli.json("topic replay loop --to loop")["records"] == 3
    here.cli.run("topic delete-records loop --before-offset 5 --yes")
    done = here.cli.run("topic replay loop --to loop")
    contains(done.all, ["missed 2 offsets (3 to 4)", "replayed 1 record"], str(done))


@pytest.mark.full
def test_a_record_that_is_too_new_for_an_age_waits_for_a_later_run(here: Site) -> None:
    here.fill("due", [])
    now = int(time.time() * 1000)
    here.fill("delayed", [dict(value=str(age), timestamp=now - age * 1000) for age in (60, 0, 50)])
    replay = "topic replay delayed --to due --until 6s"
    here.cli.run(replay)
    assert here.values("due") == [b"60"] or time.time() > now / 1000 + 6
    time.sleep(max(0, now / 1000 + 6.1 - time.time()))
    here.cli.run(replay)
    assert here.values("due") == [b"60", b"0", b"50"]


def test_a_filter_that_cannot_judge_a_record_stops_the_replay(here: Site) -> None:
    prefix = here.register("typed-value", {"type": "record", "name": "R", "fields": [{"name": "n", "type": "int"}]})
    here.fill("typed", [dict(value=value) for value in (prefix + b"\x02", prefix + b"\x04", prefix, prefix + b"\x04")])
    here.fill("twos", [])
    replay = "topic replay typed --to twos --field n=2"
    assert here.cli.json(replay, "--skip-invalid", "--schema-registry", "http://127.0.0.1:1", code=1)["records"] == 0
    assert here.cli.json(replay, code=1)["records"] == 1
    assert here.cli.json(replay, "--skip-invalid")["skipped"] == 1
    assert here.values("twos") == 2 * [prefix + b"\x04"]


def test_a_source_that_was_created_again_is_replayed_from_its_start(here: Site) -> None:
    here.fill("kept", [])
    for value in ("first", "second"):
        here.fill("recreated", [dict(value=value)])
        here.cli.run("topic replay recreated --to kept")
        here.cli.run("topic delete recreated")
    assert here.values("kept") == [b"first", b"second"]


def _kill_replays(site: Site, kills: int, between: Callable[[int], None] = lambda _: None) -> None:
    values = [str(n).ljust(2000).encode() for n in range(kills * 4000)]
    site.fill("many", [], 3)
    site.fill("many-dlq", (_letter(value, "many", n % 3) | dict(partition=n % 3) for n, value in enumerate(values)), 3)
    for kill in range(kills):
        site.kill_once_it_writes("many", "topic replay many-dlq")
        between(kill)
    site.cli.run("topic replay many-dlq")
    assert site.values("many") == values[0::3] + values[1::3] + values[2::3]


def test_a_killed_replay_neither_repeats_nor_loses_a_record(here: Site) -> None:
    _kill_replays(here, 2)


@pytest.mark.full
def test_each_record_arrives_once_although_replays_and_brokers_are_killed(
    start_cluster: Callable[..., OttlaProcesses]
) -> None:
    site = Site(start_cluster(REGISTRY))

    def kill_a_broker(kill: int) -> None:
        if kill % 5 == 2:
            with site.cli.start("topic replay many-dlq") as running:
                time.sleep(0.5)
                site.cluster.kill(broker := 1 + kill % 3)
                time.sleep(1)
                running.kill()
            site.cluster.restart(broker)

    _kill_replays(site, 20, kill_a_broker)
