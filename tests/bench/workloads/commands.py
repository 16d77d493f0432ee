"""The commands, the scripts and the console on one node, each beside what a user would take instead."""

import itertools
import json
import os
import random
import resource
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import NewTopic

from bench.machine import link
from bench.measurement import Measurement
from bench.run import Run
from harness import topics
from harness.kafka import kafka_home
from harness.ottla import OttlaProcesses
from harness.properties import REGISTRY
from harness.scenario import Skipped

_LIMIT_S = 300
_GROUPS = 1000
_CPU_RACE = "produce small"
#: The number of records and of their items, by the name of their file and topic. Records have 120 B and 9 KB.
_INPUTS = {"one": (1, 0), "small": (500_000, 0), "large": (5_000, 200)}
_SCHEMA = {"type": "record", "name": "Trip", "fields": [
    {"name": "trip", "type": "long"}, {"name": "driver", "type": "string"}, {"name": "fare", "type": "double"},
    {"name": "stops", "type": {"type": "array", "items": {"type": "record", "name": "Stop", "fields": [
        {"name": "place", "type": "string"}, {"name": "minute", "type": "int"}]}}},
]}
#: With its defaults, librdkafka pauses for a second whenever its queue is full, and waits at the end of the log.
_READ = ("kcat -b $BROKER -C -e -q -X fetch.wait.max.ms=10 -X queued.min.messages=10000000 "
         "-X queued.max.messages.kbytes=2000000")
_WRITE = "kcat -b $BROKER -P -X queue.buffering.max.messages=10000000"
_topic_numbers = itertools.count()


@dataclass(frozen=True)
class Race:
    """Two shell commands for one job. Each gets a new, empty topic as `$EMPTY`."""

    name: str
    ours: str
    peers: str
    #: How many lines each command must print, or else how many records it must leave in `$EMPTY`.
    printed: int | None = None
    stored: int | None = None


def _record_races(name: str) -> Iterator[Race]:
    count = _INPUTS[name][0]
    consume = f"ottla consume {name} -e"
    yield Race(f"produce {name}", f"ottla produce -q $EMPTY < {name}", f"{_WRITE} -t $EMPTY < {name}", stored=count)
    yield Race(f"consume {name}", f"{consume} --from-beginning", f"{_READ} -t {name}", count)
    if count == 1:
        return
    yield Race(
        f"produce {name} as JSON", f"ottla produce -q $EMPTY --input json < {name}.json",
        f"{_WRITE} -t $EMPTY < {name}", stored=count,
    )
    as_json = f"{_READ} -J -t {name}"
    yield Race(f"consume {name} as JSON", f"{consume} --from-beginning -o embedded-json", as_json, count)
    yield Race(
        f"last match in {name}", f"{consume} --last 5 --contains '\"trip\":77,'",
        f"{_READ} -t {name} | grep -F '\"trip\":77,' | tail -5", 1,
    )
    yield Race(f"download {name}", f"curl -sf $CONSOLE/topics/{name}/download", as_json, count)
    yield Race(f"export {name}", f"ottla topic export {name} - | grep -F '\"offset\"'", as_json, count)
    yield Race(
        f"import {name}", f"ottla topic import {name}.export --to $EMPTY", f"{_WRITE} -t $EMPTY < {name}", stored=count
    )
    yield Race(
        f"replay {name}", f"ottla topic replay {name} --to $EMPTY", f"{_READ} -t {name} | {_WRITE} -t $EMPTY",
        stored=count,
    )


def _group_races() -> Iterator[Race]:
    def script(name: str, action: str, options: str, rows: str) -> Race:
        rest = f"--bootstrap-server $BROKER {action} {options} | grep '{rows}'"
        return Race(f"{name} {action}", f"ottla {name} {rest}", f"$KAFKA_HOME/bin/{name}.sh {rest}", _GROUPS)

    describe = script("kafka-consumer-groups", "--describe", "--all-groups", "^group-")
    ours = f"ottla group describe $(seq -f group-%g {_GROUPS}) | grep '^read-'"
    yield Race("group describe", ours, describe.peers, _GROUPS)
    yield describe
    reset = "--all-groups --all-topics --to-latest --dry-run"
    yield script("kafka-consumer-groups", "--reset-offsets", reset, "^group-")
    yield script("kafka-topics", "--describe", "", "read-.*Partition: ")


def _schema_races() -> Iterator[Race]:
    for name in ("small", "large"):
        count = _INPUTS[name][0]
        yield Race(
            f"produce {name} as Avro", f"ottla produce -q $EMPTY --value-schema trip < {name}",
            f"$PYTHON -m bench.clients.avro_lines produce $BROKER $REGISTRY $EMPTY < {name}", stored=count,
        )
        yield Race(
            f"consume {name} from Avro", f"ottla consume {name}-avro -e --from-beginning --decode",
            f"$PYTHON -m bench.clients.avro_lines consume $BROKER $REGISTRY {name}-avro", count,
        )
    yield Race("schema list", "ottla schema list | tail -n +2", "curl -sf $REGISTRY/subjects | grep -o trip", 1)


def setup(milliseconds: int, run: Run) -> Path:
    """Starts one node behind a round trip, and fills its topics. Returns the directory of the input files."""
    if milliseconds:
        run.enter_context(link.round_trip(run.directory, milliseconds))
    run.launch(OttlaProcesses(run.server, brokers=1, extra=REGISTRY))
    files = run.fixture = run.cluster.directory
    (files / "trip.avsc").write_text(json.dumps(_SCHEMA))
    _shell(run, "ottla schema register trip trip.avsc")
    for name, (count, stops) in _INPUTS.items():
        _write_lines(files / name, count, stops)
        _shell(run, f"""
            ottla topic create {name} {name}-avro --partitions 3
            ottla produce -q {name} < {name}
            ottla produce -q {name}-avro --value-schema trip < {name}
            ottla topic export {name} {name}.export
        """)
    _commit_offsets(run.cluster.bootstrap)
    return files


def records(run: Run) -> Iterator[Measurement]:
    """Writes and reads one record, 500,000 of 120 B and 5,000 of 9 KB. The control is kcat, which parses nothing."""
    yield from _race_all(run, [race for name in _INPUTS for race in _record_races(name)])


def schemas(run: Run) -> Iterator[Measurement]:
    """Converts the same records to and from Avro. The control is Python, with fastavro and librdkafka."""
    yield from _race_all(run, list(_schema_races()))


def groups(run: Run) -> Iterator[Measurement]:
    """Describes 1,000 groups and their topics. The control is Kafka's script, on the same node."""
    if not kafka_home():
        raise Skipped("KAFKA_HOME is not set")
    yield from _race_all(run, list(_group_races()))


def _race_all(run: Run, races: Sequence[Race]) -> Iterator[Measurement]:
    for race in races:
        control = f"{race.name}: peer"
        for label, command in run.alternate([(control, race.peers), (race.name, race.ours)]):
            seconds, cpu_seconds = _time(run, race, command)
            for unit, value in ({"s": seconds} | ({"CPU s": cpu_seconds} if race.name == _CPU_RACE else {})).items():
                yield Measurement(f"{label}, {unit}", value, control=None if label == control else f"{control}, {unit}")


def _time(run: Run, race: Race, command: str) -> tuple[float, float]:
    """Returns the seconds that a command takes, and its CPU seconds. Checks that it has done its job."""
    empty = f"empty-{next(_topic_numbers)}"
    _shell(run, f"ottla topic create {empty} --partitions 3; sync")
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    began = time.perf_counter()
    printed = int(_shell(run, f"{command} | wc -l", EMPTY=empty))
    seconds = time.perf_counter() - began
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    assert race.printed in (None, printed), f"{command} printed {printed} lines"
    stored = int(_shell(run, f"ottla consume {empty} -e --from-beginning -f '%o\\n' | wc -l"))
    assert race.stored in (None, stored), f"{command} stored {stored} records"
    _shell(run, f"ottla topic delete {empty} --yes")
    return seconds, after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def _shell(run: Run, script: str, **variables: str) -> str:
    node = run.cluster.nodes[1]
    environment = os.environ | variables | {
        "OTTLA": str(run.server), "BROKER": run.cluster.bootstrap, "OTTLA_BOOTSTRAP": run.cluster.bootstrap,
        "REGISTRY": f"http://{node.registry}", "OTTLA_SCHEMA_REGISTRY": f"http://{node.registry}",
        "CONSOLE": "http://{}:{}".format(*node.http), "PYTHON": sys.executable,
        "PYTHONPATH": str(Path(__file__).parents[2]),
    }
    command = ["bash", "-eo", "pipefail", "-c", f'ottla() {{ "$OTTLA" "$@"; }}\n{script}']
    done = subprocess.run(command, cwd=run.fixture, env=environment, capture_output=True, text=True, timeout=_LIMIT_S)
    assert done.returncode == 0, f"{script}: {done.stderr[-1000:]}"
    return done.stdout


def _write_lines(path: Path, count: int, stops: int) -> None:
    """Writes trips as lines of JSON, and beside them the same as input for `--input json`."""
    rng = random.Random(count)
    routes = [
        json.dumps([{"place": rng.randbytes(9).hex(), "minute": rng.randrange(600)} for _ in range(stops)])
        for _ in range(50)
    ]
    with path.open("w") as plain, path.with_suffix(".json").open("w") as wrapped:
        for trip in range(count):
            driver, route = rng.randbytes(32).hex(), rng.choice(routes)
            line = f'{{"trip":{trip},"driver":"{driver}","fare":{trip % 977 / 8},"stops":{route}}}'
            plain.write(f"{line}\n")
            wrapped.write(f'{{"value":{line}}}\n')


def _commit_offsets(bootstrap: str) -> None:
    """Creates the groups, each with an offset in a topic of its own."""
    admin = topics.admin(bootstrap)
    numbers = range(1, _GROUPS + 1)
    for created in admin.create_topics([NewTopic(f"read-{number}", 1, 1) for number in numbers]).values():
        created.result(_LIMIT_S)
    offsets = [ConsumerGroupTopicPartitions(f"group-{n}", [TopicPartition(f"read-{n}", 0, 0)]) for n in numbers]
    for committed in [admin.alter_consumer_group_offsets([each], request_timeout=_LIMIT_S) for each in offsets]:
        for future in committed.values():
            future.result(_LIMIT_S)
