#!/usr/bin/env bash
# In fastavro 1.14.0, adding an unrelated field to the reader's schema changes the values of an unchanged union. The reader
# takes the first branch that the written type can be promoted to, although a later branch is that very type. A long is
# rounded to a double, and a string becomes bytes. With identical schemas both are read as written.
# Seen: 9007199254740993 -> 9007199254740992.0; 'x' -> b'x'
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check fastavro==1.14.0
"$dir/bin/python" - <<'PY'
import io
import fastavro

seen = []
for union, value in [(["double", "long"], 2**53 + 1), (["bytes", "string"], "x")]:
    old = {"type": "record", "name": "R", "fields": [{"name": "a", "type": union}]}
    new = old | {"fields": [*old["fields"], {"name": "b", "type": "int", "default": 0}]}
    out = io.BytesIO()
    fastavro.schemaless_writer(out, old, {"a": (union[1], value)})
    same, evolved = (fastavro.schemaless_reader(io.BytesIO(out.getvalue()), old, each)["a"] for each in (old, new))
    assert same == value != evolved
    seen.append(f"{same!r} -> {evolved!r}")
print("; ".join(seen))
PY
