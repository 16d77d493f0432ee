#!/usr/bin/env bash
# RocksDB, through rocksdict 0.3.27 (also seen with RocksDB 11.8.1): a range deletion whose start equals its end takes a
# sequence number when it is written, but none when the write-ahead log is replayed. If it is in the last batch, the latest
# sequence number is lower after a reopen, although the batch was synced and nothing is lost.
# Output seen: before the reopen 3, after it 2. The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check rocksdict==0.3.27
"$directory/bin/python" - "$directory/db" <<'PYTHON'
import sys

from rocksdict import AccessType, Options, Rdict, WriteBatch, WriteOptions

synced = WriteOptions()
synced.sync = True
db = Rdict(sys.argv[1], Options(raw_mode=True))
batch = WriteBatch(raw_mode=True)
batch.put(b"key", b"value")
batch.delete_range(b"a", b"a")
batch.delete_range(b"a", b"b")
db.write(batch, synced)
# A second, read-only instance replays the log. Closing the first one would flush it instead.
reopened = Rdict(sys.argv[1], Options(raw_mode=True), access_type=AccessType.read_only())
before, after = db.latest_sequence_number(), reopened.latest_sequence_number()
print(f"before the reopen {before}, after it {after}")
assert (before, after, reopened[b"key"]) == (3, 2, b"value")
PYTHON
