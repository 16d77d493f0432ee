"""A minimal OAuth identity provider: signs RS256 tokens, and serves its key set and a token endpoint."""

import base64
import json
import ssl
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness.security import Identity, openssl

ISSUER, AUDIENCE = "https://issuer.example", "kafka"


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class IdentityProvider:
    """Keeps one signing key, and its public part in the file `jwks`."""

    def __init__(self, directory: Path) -> None:
        self.jwks, self._key, self._generation = directory / "jwks.json", directory / "signing.key", 0
        self.rotate()

    def rotate(self) -> None:
        """Replaces the signing key."""
        self._generation += 1
        openssl("genrsa", "-out", self._key, "2048")
        modulus = bytes.fromhex(openssl("rsa", "-in", self._key, "-noout", "-modulus").decode().split("=")[1])
        key = {"kty": "RSA", "use": "sig", "kid": str(self._generation), "n": _encode(modulus), "e": "AQAB"}
        self.jwks.write_text(json.dumps({"keys": [key]}))

    def token(self, header: dict[str, object] | None = None, **changes: object) -> str:
        """Returns a token for alice. A claim that is set to None is omitted."""
        now = int(time.time())
        claims = {"sub": "alice", "iss": ISSUER, "aud": AUDIENCE, "iat": now, "exp": now + 3600, **changes}
        claims = {name: value for name, value in claims.items() if value is not None}
        header = {"alg": "RS256", "kid": str(self._generation), **(header or {})}
        signed = ".".join(_encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{_encode(openssl('dgst', '-sha256', '-sign', self._key, stdin=signed.encode()))}"

    @contextmanager
    def serve(self, identity: Identity) -> Iterator[str]:
        """Yields an HTTPS URL. GET returns the key set, and POST a token for the client id."""
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.respond(provider.jwks.read_bytes())

            def do_POST(self) -> None:
                assert b"grant_type=client_credentials" in self.rfile.read(int(self.headers["content-length"]))
                client = base64.b64decode(self.headers["authorization"].split()[1]).decode().split(":")[0]
                self.respond(json.dumps({"access_token": provider.token(sub=client), "expires_in": 3600}).encode())

            def respond(self, body: bytes) -> None:
                self.send_response(200)
                self.send_header("content-type", "application/json")
                self.send_header("content-length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.store)
        with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            server.socket = context.wrap_socket(server.socket, server_side=True)
            threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
            try:
                yield f"https://localhost:{server.server_port}/"
            finally:
                server.shutdown()
