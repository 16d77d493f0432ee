#!/usr/bin/env bash
# confluent-kafka 2.16.1 caches schemas by id without their format. If a registry answers a registration with the stored
# .proto text, a ProtobufDeserializer that shares the serializer's client takes that text for a base64 descriptor and fails.
# The same record and registry work with a second client.
# Seen: separate clients: 7; shared client: raises
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir"
"$dir/bin/pip" install --quiet --disable-pip-version-check --no-compile 'confluent-kafka[protobuf]==2.16.1'
"$dir/bin/python" - <<'PY'
import base64, json, threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import SerializationContext, SerializationError
from google.rpc.http_pb2 import DESCRIPTOR, HttpResponse

TEXT = """syntax = "proto3"; package google.rpc;
message HttpRequest { string method = 1; string uri = 2; repeated HttpHeader headers = 3; bytes body = 4; }
message HttpResponse { int32 status = 1; string reason = 2; repeated HttpHeader headers = 3; bytes body = 4; }
message HttpHeader { string key = 1; string value = 2; }"""

class Registry(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        text = base64.b64encode(DESCRIPTOR.serialized_pb).decode() if "format=serialized" in self.path else TEXT
        body = [] if "associations" in self.path else {"id": 1, "schemaType": "PROTOBUF", "schema": text}
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(body).encode())
    do_POST = do_GET

server = HTTPServer(("127.0.0.1", 0), Registry)
threading.Thread(target=server.serve_forever, daemon=True).start()
first, second = (SchemaRegistryClient({"url": f"http://127.0.0.1:{server.server_port}"}) for _ in range(2))
context = SerializationContext("t", "value")
record = ProtobufSerializer(HttpResponse, first)(HttpResponse(status=7), context)
status = ProtobufDeserializer(HttpResponse, schema_registry_client=second)(record, context).status
try:
    ProtobufDeserializer(HttpResponse, schema_registry_client=first)(record, context)
except (SerializationError, ValueError):
    print(f"separate clients: {status}; shared client: raises")
else:
    raise SystemExit("the shared client worked")
PY
