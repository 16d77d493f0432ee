#!/usr/bin/env bash
# FastStream 0.7.8 parses a Kafka value without a content type as JSON, even for a handler that asks for `bytes`.
# A value that happens to be a JSON string reaches the handler without its quotes. A JSON number or object never
# reaches it, and raises a ValidationError. Other values arrive unchanged. The output seen is at the end.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check \
    faststream==0.7.8 fast-depends==3.0.11 pydantic==2.13.5 aiokafka==0.14.0

"$directory/bin/python" - <<'PYTHON' | tee "$directory/output"
import asyncio
from faststream.kafka import KafkaBroker, TestKafkaBroker

broker = KafkaBroker(logger=None)

@broker.subscriber("orders")
async def handle(value: bytes):
    print("received", value)

async def main():
    async with TestKafkaBroker(broker):
        for value in (b"order-1", b'"order-1"', b"17", b'{"id":1}'):
            try:
                await broker.publish(value, "orders")
            except Exception as error:
                print("rejected", value, type(error).__name__)

asyncio.run(main())
PYTHON

diff - "$directory/output" <<'SEEN'
received b'order-1'
received b'order-1'
rejected b'17' ValidationError
rejected b'{"id":1}' ValidationError
SEEN
