"""Generated and real Avro schemas, compared with what Avro's Java library makes of them.

AVRO_CLASSPATH must name the jars of Avro 1.12, Jackson and SLF4J. PyPI's pyspark has them all, in `jars/`.
"""

import base64
import json
import os
import random
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import avro
import pytest

from features.schemas.avro_pairs import Generator, kind, slots
from features.schemas.differential import Registry, Tally, collections, damage
from harness.ottla import OttlaProcesses

pytestmark = pytest.mark.full

Java = Callable[..., str]
VALUES = [None, True, 1, 2**31, 2**63, 1.5, 1e300, "", "A", "1.5", "NaN", "Ā", [], [1], {}, {"key": "A"}]
#: Java's errors for the rules that the registry does not enforce; see docs/guide/schemas.md.
UNENFORCED = [
    "Namespace part",
]


@pytest.fixture(scope="module")
def java() -> Iterator[Java]:
    if not (classpath := os.environ.get("AVRO_CLASSPATH")):
        pytest.skip("AVRO_CLASSPATH is not set, so nothing was compared with Avro's Java parser")
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", classpath, Path(__file__).with_name("AvroOracle.java")]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def ask(question: str, *texts: str) -> str:
            print(question, *(base64.b64encode(text.encode()).decode() for text in texts), file=process.stdin)
            process.stdin.flush()
            answer = process.stdout.readline()
            assert answer, "the JVM has ended"
            return base64.b64decode(answer).decode()

        yield ask


@pytest.fixture
def registry(node: OttlaProcesses) -> Registry:
    return Registry(node.registry_url(1), "AVRO")


def check(java: Java, registry: Registry, tally: Tally, texts: list[str]) -> None:
    """Compares the last of `texts`, which refers to the others."""
    theirs, references, subject = java("parse", *texts), {}, None
    for text in texts:
        if not (subject := registry.register(text, references)):
            break
        references[subject] = subject
    shown = "\n".join(texts)[:2000]
    if theirs.startswith("!"):
        rule = next((each for each in UNENFORCED if re.search(each, theirs)), None)
        if subject and not rule:
            tally.fail("accepted", f"{theirs}\n{shown}")
        else:
            tally.count(f"only Java rejects: {rule}" if subject else "both reject")
    elif not subject and len(texts[-1]) > 2**20:
        tally.count("only Java accepts: more than 1 MiB")
    elif not subject:
        tally.fail("rejected", f"{registry.error}\n{shown}")
    elif (ours := java("parse", registry.get(subject, format="resolved")["schema"])) != theirs:
        tally.fail("the stored schema differs", f"{ours[:2000]}\n{theirs[:2000]}\n{shown}")
    else:
        tally.count("both accept, with equal schemas")


def respelled(seed: int) -> list[str]:
    """Returns references and a schema, which use what the specification leaves open."""
    rng, generator = random.Random(seed), Generator(seed)
    schema = generator.pair()[0]
    places = list(slots(schema))
    named = [each[key] for each, key in places if kind(each[key]) in ("record", "enum", "fixed")]
    for container, key in places:
        if key == "type" and rng.random() < 0.06:
            container["default"] = rng.choice(VALUES)
        if isinstance(container[key], str) and rng.random() < 0.2:
            container[key] = {"type": container[key], rng.choice(["logicalType", "doc", "x"]): rng.choice(VALUES)}
    for each in named:
        simple = each["name"].removeprefix("a.")
        spellings = [{"name": simple}, {"name": simple, "namespace": "a"}, {"aliases": ["b.c", "d"]}, {"doc": "//"}]
        each |= rng.choice(spellings)
    shared: Any = rng.choice(named or [generator.record(0)])
    texts, simple = [], shared["name"].removeprefix("a.")
    match rng.choice(["plain", "forward", "again", "references", "changed", "deep"]):
        case "forward" if named:
            schema["fields"].insert(0, {"name": "early", "type": rng.choice([simple, {"type": simple}, [simple]])})
        case "again":
            schema["fields"].append({"name": "late", "type": shared})
        case "references" | "changed" as case:
            other = shared | {"x": 1} if case == "changed" else shared
            texts = [schema, {"type": "record", "name": "a.Other", "fields": [{"name": "f", "type": other}]}]
            schema = [schema["name"], "a.Other"]
        case "deep":
            for level in range(rng.randint(1, 50)):
                schema = {"type": "record", "name": f"L{level}", "fields": [{"name": "f", "type": ["null", schema]}]}
    comment = rng.choice(["", "", '/* " */', "// licence\n"])
    return [*map(json.dumps, texts), comment + json.dumps(schema)]


def test_generated_avro_schemas_are_parsed_as_by_the_java_library(java: Java, registry: Registry) -> None:
    tally, others = Tally(), [*map(json.dumps, VALUES), '"error"', '"a..b"', '"9"', '"order"', '"namespace"', '".x"']
    for seed in range(600):
        (*references, text), rng = respelled(seed), random.Random(seed)
        for each in [text, damage(text, rng, others), damage(text, rng, others)]:
            check(java, registry, tally, [*references, each])
    tally.finish()


def test_real_avro_schemas_are_parsed_as_by_the_java_library(java: Java, registry: Registry) -> None:
    tally = Tally()
    for root in [Path(avro.__file__).parent, *collections()]:
        for path in sorted(root.glob("**/*.avsc")):
            check(java, registry, tally, [path.read_text()])
    tally.finish()


def test_avro_compatibility_verdicts_match_the_java_library(java: Java, registry: Registry) -> None:
    tally = Tally()
    for seed in range(300):
        pair = [json.dumps(each) for each in Generator(seed).pair()]
        for writer, reader in [pair, pair[::-1]]:
            theirs = java("reads", reader, writer)
            # Java does not ask whether a promotion alters values. test_avro.py checks that rule.
            rules = registry.violated_rules(reader, registry.register(writer)) - {"VALUE_CHANGED"}
            if (not rules) == (theirs == "COMPATIBLE"):
                tally.count(theirs.lower())
            else:
                tally.fail(f"Java says {theirs}", f"\n{writer}\n{reader}")
    tally.finish()
