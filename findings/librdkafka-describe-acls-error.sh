#!/usr/bin/env bash
# confluent-kafka 2.16.1 (librdkafka 2.16.0): AdminClient.describe_acls drops the error code of the response.
# A broker without an authorizer responds with SECURITY_DISABLED, for which the Java client raises an exception.
# This client returns an empty list. Seen with Apache Kafka 4.3.1; a minimal broker stands in for it here.
# Output seen: "describe_acls returned []". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
python3 -m venv "$directory"
"$directory/bin/pip" install --quiet --disable-pip-version-check confluent-kafka==2.16.1
"$directory/bin/python" - <<'PYTHON'
import socketserver
import threading
from struct import pack, unpack

from confluent_kafka.admin import AclBindingFilter, AdminClient

METADATA, API_VERSIONS, DESCRIBE_ACLS, SECURITY_DISABLED = 3, 18, 29, 54


def text(value):
    return pack(">h", len(value)) + value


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
    API_VERSIONS: pack(">hb hhhx hhhx hhhx ix", 0, 4, METADATA, 1, 1, API_VERSIONS, 0, 3, DESCRIBE_ACLS, 1, 1, 0),
    METADATA: pack(">ii", 1, 1) + text(b"127.0.0.1") + pack(">ihii", port, -1, 1, 0),
    DESCRIBE_ACLS: pack(">ih", 0, SECURITY_DISABLED) + text(b"No Authorizer is configured on the broker") + bytes(4),
}
threading.Thread(target=server.serve_forever, daemon=True).start()
admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{port}"})
acls = admin.describe_acls(AclBindingFilter("any", None, "any", None, None, "any", "any")).result(30)
print("describe_acls returned", acls)
assert acls == []
PYTHON
