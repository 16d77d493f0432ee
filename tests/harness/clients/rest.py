"""A minimal client of the registry's REST API, without caches or retries, and builders of schemas and records."""

import json
import ssl
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPSConnection
from typing import Any

from harness.clients.librdkafka import Record
from harness.ottla import OttlaProcesses

TOPIC = "_schemas"
MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"


class RegistryError(Exception):
    """An error response. The arguments are its `error_code` and `message`."""


@dataclass(frozen=True)
class Rest:
    """The registry at `host:port`."""

    address: str
    headers: Mapping[str, str] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None

    def __call__(self, request: str, body: Any = None) -> Any:
        """Sends a request such as "GET /subjects" and returns its JSON. Checks the shape of every error."""
        connection = HTTPSConnection(self.address, context=self.tls) if self.tls else HTTPConnection(self.address)
        connection.timeout = 30
        with closing(connection):
            data = body if body is None or isinstance(body, bytes) else json.dumps(body)
            connection.request(*request.split(), data, dict(self.headers))
            response = connection.getresponse()
            if response.status == 204:
                return None
            found = json.loads(response.read())
        assert response.getheader("Content-Type") == self.headers.get("Accept", MEDIA_TYPE)
        if response.status == 200:
            return found
        assert set(found) == {"error_code", "message"}  # Apicurio #1081
        assert str(found["error_code"])[:3] == str(response.status)
        raise RegistryError(found["error_code"], found["message"])

    def error(self, request: str, body: Any = None, mentions: str = "") -> int | None:
        """Returns the error code of a request, or None if it succeeds."""
        try:
            self(request, body)
        except RegistryError as error:
            code, message = error.args
            assert mentions in message
            return code
        return None

    def register(self, subject: str, body: dict) -> int:
        """Registers a schema and returns its id."""
        return self(f"POST /subjects/{subject}/versions", body)["id"]

    def purge(self, subject: str) -> None:
        """Deletes a subject permanently."""
        self(f"DELETE /subjects/{subject}")
        self(f"DELETE /subjects/{subject}?permanent=true")


def nodes(cluster: OttlaProcesses) -> dict[int, Rest]:
    """Returns a client for each broker."""
    return {node: Rest(cluster.nodes[node].registry) for node in cluster.broker_ids}


def avro(schema: Any) -> dict:
    """Returns the request body for an Avro schema."""
    return {"schema": json.dumps(schema)}


def record(name: str = "R", doc: str = "", **fields: Any) -> dict:
    """Returns the request body for an Avro record. Each field is a type, or a tuple of a type and its default."""
    listed = [
        {"name": key, "type": value[0], "default": value[1]} if isinstance(value, tuple)
        else {"name": key, "type": value}
        for key, value in fields.items()
    ]
    return avro({"type": "record", "name": name, "fields": listed} | ({"doc": doc} if doc else {}))


def stored(keytype: str, subject: str | None, **value: Any) -> Record:
    """Returns a record of `_schemas` as Confluent's registry writes it."""
    rest = {"version": value["version"], "magic": 1} if keytype == "SCHEMA" else {"magic": 0}
    key = json.dumps({"keytype": keytype, "subject": subject, **rest}, separators=(",", ":"))
    return Record(key.encode(), json.dumps({"subject": subject, **value}).encode() if value else None)
