#!/usr/bin/env bash
# kafka-python 2.3.3: if a broker dies between the TCP connect and the TLS handshake, the socket's error leaves the
# client as an exception, instead of causing a reconnect. The client catches only SSLError
# around wrap_socket(), which raises ConnectionResetError there (Python 3.11). A listener stands in for the broker, and
# the TLS context only fixes the moment. Output seen: "ConnectionResetError: [Errno 104] Connection reset by peer".
# The script fails if that changes. tests/examples/flights/member.py works around it.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check kafka-python==2.3.3
"$directory/bin/python" - <<'PYTHON'
import select
import socket
import ssl

from kafka import KafkaConsumer

broker = socket.create_server(("127.0.0.1", 0))


class Context(ssl.SSLContext):
    def wrap_socket(self, connection, **options):
        broker.close()
        select.select([connection], [], [], 5)
        return super().wrap_socket(connection, **options)


consumer = KafkaConsumer(
    "t", bootstrap_servers=f"127.0.0.1:{broker.getsockname()[1]}", api_version=(3, 9), security_protocol="SSL",
    ssl_context=Context(ssl.PROTOCOL_TLS_CLIENT),
)
try:
    consumer.poll(timeout_ms=2000)
except ConnectionResetError as error:
    print("ConnectionResetError:", error)
else:
    raise SystemExit("kafka-python handles the reset now")
PYTHON
