#!/usr/bin/env python3
"""Regenerate schemas.in from the message definitions of a Kafka distribution.

Usage: KAFKA_HOME=/opt/kafka crates/common/wire/generate_schemas.py && cargo test -p ottla-wire -- --include-ignored
"""

import json
import os
import re
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = dict[str, Any]

# Messages that travel inside the `bytes` fields of the classic group protocol.
EMBEDDED = ["ConsumerProtocolSubscription", "ConsumerProtocolAssignment"]
# The APIs that only controllers serve, and that a mirror calls.
OF_CONTROLLERS = ["FetchSnapshotRequest"]
# APIs that keep the versions which Kafka 4 dropped (KIP-896), from version 0.
FROM_VERSION_0 = [
    "ListOffsets", "OffsetCommit", "OffsetFetch", "CreateTopics", "DeleteTopics", "OffsetForLeaderEpoch",
    "DescribeAcls", "CreateAcls", "DeleteAcls", "DescribeConfigs", "DescribeLogDirs",
]
# The fields that were dropped with those versions, by struct: the preceding field, and the definition.
DROPPED_FIELDS = {
    "ListOffsetsPartition": ("Timestamp", {"name": "MaxNumOffsets", "type": "int32", "versions": "0", "default": 1}),
    "ListOffsetsPartitionResponse": ("ErrorCode", {"name": "OldStyleOffsets", "type": "[]int64", "versions": "0"}),
    "OffsetCommitRequestPartition": (
        "CommittedLeaderEpoch", {"name": "CommitTimestamp", "type": "int64", "versions": "1", "default": -1},
    ),
    "DescribeConfigsResourceResult": (
        "ReadOnly", {"name": "IsDefault", "type": "bool", "versions": "0", "ignorable": True},
    ),
}
NEVER = 32767
WIDTH = 120


def version_range(text: str) -> tuple[int, int]:
    """Parse "3", "3-5", "3+" or "none" into inclusive bounds."""
    if text == "none":
        return NEVER, -1
    first, _, last = text.rstrip("+").partition("-")
    return int(first), NEVER if text.endswith("+") else int(last or first)


def versions_of(field: Json, outer: range) -> range:
    """Return the versions of the enclosing struct that contain the field."""
    first, last = version_range(field["versions"])
    return range(max(first, outer.start), min(last + 1, outer.stop))


def render_field(field: Json, outer: range) -> str:
    """Render a field, without the options that have no effect."""
    versions, default = versions_of(field, outer), str(field.get("default", "")).lower()
    options = {
        f"as={field.get('entityType')}": "entityType" in field,
        f"since={versions[0]}": versions[0] > outer[0],
        f"until={versions[-1]}": versions[-1] < outer[-1],
        f"tag={field.get('tag')}": "tag" in field,
        f"default={default}": default not in ("", "0", "false"),
        "nullable": "nullableVersions" in field,
        "ignorable": field.get("ignorable") and versions != outer,
    }
    return " ".join([field["name"], field["type"].replace("records", "bytes"), *filter(options.get, options)])


def render_struct(head: str, fields: list[Json], versions: range) -> Iterator[str]:
    """Render a struct, and then the structs that its fields define."""
    fields = [field for field in fields if versions_of(field, versions)]
    lines = [head + ":"]
    for field in fields:
        text = f" {render_field(field, versions)},"
        if len(lines[-1] + text) > WIDTH:
            lines.append("     ")
        lines[-1] += text
    yield "\n".join(lines).removesuffix(",") + ";"
    for field in fields:
        if "fields" in field:
            name = field["type"].removeprefix("[]")
            yield from render_struct(f"  struct {name}", fields_of(name, field), versions_of(field, versions))


def fields_of(name: str, struct: Json) -> list[Json]:
    """Return a struct's fields, including the one that Kafka dropped."""
    fields = list(struct["fields"])
    if name in DROPPED_FIELDS:
        preceding, dropped = DROPPED_FIELDS[name]
        fields.insert([field["name"] for field in fields].index(preceding) + 1, dropped)
    return fields


def render_message(message: Json, is_latest_unstable: bool = False) -> Iterator[str]:
    """Render the stable versions of a message."""
    first, last = version_range(message["validVersions"])
    if re.sub("(Request|Response)$", "", message["name"]) in FROM_VERSION_0:
        first = 0
    versions = range(first, last if is_latest_unstable else last + 1)
    head = f"message {message['name']}" + (f" key={message['apiKey']}" if message["type"] == "request" else "")
    head += f" since={first} until={versions[-1]} flexible={version_range(message['flexibleVersions'])[0]}"
    yield from render_struct(head, message["fields"], versions)
    for struct in message.get("commonStructs", []):
        yield from render_struct(f"  struct {struct['name']}", struct["fields"], versions)


def main() -> None:
    (path,) = Path(os.environ["KAFKA_HOME"], "libs").glob("kafka-clients-*[0-9].jar")
    with zipfile.ZipFile(path) as jar:
        texts = [jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/.*\.json", name)]
    definitions = [json.loads(re.sub(r"(?m)^\s*//.*", "", text)) for text in texts]
    messages = {message["name"]: message for message in definitions}
    requests = [it for it in definitions if "broker" in it.get("listeners", []) or it["name"] in OF_CONTROLLERS]

    lines = [f"// @generated by generate_schemas.py from {path.name}. Syntax: build/syntax.rs.", ""]
    for request in sorted(requests, key=lambda message: message["apiKey"]):
        for message in request, messages[request["name"].removesuffix("Request") + "Response"]:
            lines += render_message(message, request.get("latestVersionUnstable", False))
        lines.append("")
    for name in EMBEDDED:
        lines += render_message(messages[name])
    Path(__file__).with_name("schemas.in").write_text("\n".join([*lines, ""]))


if __name__ == "__main__":
    main()
