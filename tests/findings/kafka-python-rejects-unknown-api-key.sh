#!/usr/bin/env bash
# kafka-python 3.0.12: KafkaAdminClient.api_versions() raises an error if the broker advertises an API that the client
# does not know, although the protocol lets brokers add APIs. Kafka 4.4.0 adds the keys 93 and 94; a minimal broker
# stands in for it here. Output seen: "ValueError: 93 is not a valid ApiKey". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check kafka-python==3.0.12
"$directory/bin/python" - <<'PYTHON'
import socketserver
import threading
from struct import pack, unpack

from kafka import KafkaAdminClient

METADATA, API_VERSIONS, NEW_IN_4_4 = 3, 18, 93


class Broker(socketserver.StreamRequestHandler):
    def handle(self):
        while size := self.rfile.read(4):
            api, _, correlation_id = unpack(">hhi", self.rfile.read(int.from_bytes(size, "big"))[:8])
            body = responses[api]
            self.wfile.write(pack(">ii", len(body) + 4, correlation_id) + body)


server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Broker)
server.daemon_threads = True
port = server.server_address[1]
responses = {
    API_VERSIONS: pack(">hb hhhx hhhx hhhx ix", 0, 4, METADATA, 1, 1, API_VERSIONS, 0, 4, NEW_IN_4_4, 0, 0, 0),
    METADATA: pack(">iih9sihii", 1, 1, 9, b"127.0.0.1", port, -1, 1, 0),
}
threading.Thread(target=server.serve_forever, daemon=True).start()
try:
    KafkaAdminClient(bootstrap_servers=f"127.0.0.1:{port}").api_versions()
except ValueError as error:
    print("ValueError:", error)
    assert str(error) == "93 is not a valid ApiKey"
else:
    raise SystemExit("kafka-python accepts the key now")
PYTHON
