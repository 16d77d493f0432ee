#!/usr/bin/env bash
# kafka-python 2.0.2 with zstandard 0.25.0 decodes only the first of several zstd frames (RFC 8878 allows several),
# and raises an error on a frame above 1 MiB that does not state its size, which streaming compressors write.
# Seen: two frames: first; 2 MiB without a size: ZstdError
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check kafka-python==2.0.2 six==1.17.0 zstandard==0.25.0
"$dir/bin/python" - <<'PY'
import sys, six.moves, zstandard

sys.modules["kafka.vendor.six.moves"] = six.moves  # Its own copy does not load on Python 3.12.
from kafka.codec import zstd_decode

def streamed(size):
    stream = zstandard.ZstdCompressor().compressobj()
    return stream.compress(bytes(size)) + stream.flush()

assert zstd_decode(zstandard.compress(b"first") + zstandard.compress(b"second")) == b"first"
assert zstd_decode(streamed(1 << 20)) == bytes(1 << 20)
try:
    zstd_decode(streamed(2 << 20))
except zstandard.ZstdError:
    print("two frames: first; 2 MiB without a size: ZstdError")
else:
    raise SystemExit("kafka-python reads it now")
PY
