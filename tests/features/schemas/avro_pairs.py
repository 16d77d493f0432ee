"""Generates Avro schemas, edits of them, and values that reach every union branch and enum symbol."""

import copy
import itertools
import random
from collections.abc import Iterator
from typing import Any

SAMPLES = {
    "null": [None],
    "boolean": [True],
    "int": [-(2**31)],
    "long": [2**63 - 1],
    "float": [1.5],
    "double": [0.1],
    "string": ["Zürich"],
    "bytes": [b"text", b"\xff"],
}


def kind(schema: Any) -> str:
    if isinstance(schema, list):
        return "union"
    return schema if isinstance(schema, str) else schema["type"]


def label(schema: Any) -> str:
    """Returns the name that selects a union branch."""
    return schema.get("name", schema["type"]) if isinstance(schema, dict) else schema


def slots(schema: Any) -> Iterator[tuple[Any, Any]]:
    """Yields (container, key) for every type nested in `schema`."""
    match kind(schema):
        case "union":
            own = [(schema, index) for index in range(len(schema))]
        case "record":
            own = [(field, "type") for field in schema["fields"]]
        case "array":
            own = [(schema, "items")]
        case "map":
            own = [(schema, "values")]
        case _:
            own = []
    for container, key in own:
        yield container, key
        yield from slots(container[key])


def values(schema: Any) -> list[Any]:
    """Returns values for fastavro's writer. Each differs from the first in one place."""
    match kind(schema):
        case "union":
            return [(label(branch), value) for branch in schema for value in values(branch)]
        case "record":
            choices = {field["name"]: values(field["type"]) for field in schema["fields"]}
            first = {name: options[0] for name, options in choices.items()}
            return [first, *(first | {name: other} for name, options in choices.items() for other in options[1:])]
        case "array":
            return [[value] for value in values(schema["items"])]
        case "map":
            return [{"key": value} for value in values(schema["values"])]
        case "enum":
            return schema["symbols"]
        case "fixed":
            return [b"x" * schema["size"]]
        case primitive:
            return SAMPLES[primitive]


class Generator:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.names = (f"n{number}" for number in itertools.count())

    def record(self, depth: int = 2) -> dict:
        fields = [{"name": next(self.names), "type": self.schema(depth)} for _ in range(self.random.randint(1, 3))]
        return {"type": "record", "name": f"a.{next(self.names)}", "fields": fields}

    def schema(self, depth: int) -> Any:
        containers = ["record", "array", "map", "union", "union"] * depth
        match self.random.choice([*SAMPLES, "enum", "fixed", *containers]):
            case "record":
                return self.record(depth - 1)
            case "array":
                return {"type": "array", "items": self.schema(depth - 1)}
            case "map":
                return {"type": "map", "values": self.schema(depth - 1)}
            case "union":
                return [self.schema(depth - 1) for _ in range(self.random.randint(1, 3))]
            case "enum":
                return {"type": "enum", "name": f"a.{next(self.names)}", "symbols": ["A", "B"]}
            case "fixed":
                return {"type": "fixed", "name": f"a.{next(self.names)}", "size": 2}
            case primitive:
                return primitive

    def pair(self) -> tuple[dict, dict]:
        """Returns two valid schemas that differ by one or two edits."""
        while True:
            old = self.record()
            new = copy.deepcopy(old)
            for _ in range(self.random.randint(1, 2)):
                container, key = self.random.choice(list(slots(new)))
                container[key] = self.random.choice(self.edits(container[key]))
            if old != new and is_valid(old) and is_valid(new):
                return old, new

    def edits(self, schema: Any) -> list[Any]:
        name = next(self.names)
        changes: list[dict] = []
        match kind(schema):
            case "union":
                return [schema[0], schema[::-1], schema[1:] or "null", [*schema, self.schema(1)]]
            case "record":
                first, *rest = schema["fields"]
                added = {"name": name, "type": "int"}
                renamed = first | {"name": name, "aliases": [first["name"]]}
                lists = [[*rest, first], [added, *rest], [renamed, *rest], [added | {"default": 1}, first, *rest]]
                changes = [{"fields": fields} for fields in lists]
            case "enum":
                changes = [{"symbols": ["B", "A", "C"]}, {"symbols": ["A"], "default": "A"}]
            case "fixed":
                changes = [{"size": 3}]
        if changes:
            old, new = schema["name"], f"a.{name}"
            changes += [{"name": new}, {"name": new, "aliases": [old]}, {"name": "b" + old[1:]}]
        return [self.schema(0), [schema, self.schema(0)], *(schema | change for change in changes)]


def is_valid(schema: Any) -> bool:
    """Checks what an edit can break: defaults and unions."""
    for container, key in slots(schema):
        nested = container[key]
        if key == "type" and "default" in container and nested != "int":
            return False
        if kind(nested) == "union" and (
            not nested or "union" in map(kind, nested) or len(set(map(label, nested))) < len(nested)
        ):
            return False
    return True
