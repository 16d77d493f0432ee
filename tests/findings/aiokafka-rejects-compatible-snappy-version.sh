#!/usr/bin/env bash
# The snappy-java header holds a version and the oldest version that can read the stream. aiokafka 0.14.0 recognizes
# the header only if both are 1, so it takes "version 2, readable by 1" for a raw block and raises an error.
# kafka-python 2.3.3 reads it.
# Seen: kafka-python: hello; aiokafka: DecompressionError
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check aiokafka==0.14.0 cramjam==2.11.0 kafka-python==2.3.3 python-snappy==0.7.3
"$dir/bin/python" - <<'PY'
import aiokafka.codec, cramjam, kafka.codec

usual = kafka.codec.snappy_encode(b"hello")
assert aiokafka.codec.snappy_decode(usual) == b"hello"
newer = usual[:8] + (2).to_bytes(4, "big") + usual[12:]
assert kafka.codec.snappy_decode(newer) == b"hello"
try:
    aiokafka.codec.snappy_decode(newer)
except cramjam.DecompressionError:
    print("kafka-python: hello; aiokafka: DecompressionError")
else:
    raise SystemExit("aiokafka reads it now")
PY
