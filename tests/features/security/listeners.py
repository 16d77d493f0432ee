"""One node with several secured listeners, and a connection that logs in request by request."""

import base64
import hashlib
import hmac
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from confluent_kafka.admin import ScramCredentialInfo, ScramMechanism, UserScramCredentialUpsertion

from features.security.identity_provider import IdentityProvider
from harness import requests, topics
from harness.codec import Client, Message
from harness.ports import free_block
from harness.security import Identity, Pki

MECHANISMS = ("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER")
#: Every password in these tests, so that logs can be searched for it.
PASSWORD = "correct-horse"
UNSUPPORTED_SASL_MECHANISM, ILLEGAL_SASL_STATE, AUTHENTICATION_FAILED = 33, 34, 58


class Session(Client):
    """A connection with optional TLS. Methods that send a SASL request return its error code."""

    def __init__(self, port: int, context: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", port), limit_s=20)
        if context:
            self.socket = context.wrap_socket(self.socket, server_hostname="localhost")
        #: The fields of the last SaslAuthenticate response.
        self.error_message, self.challenge, self.lifetime_ms = "", "", 0

    def try_call(self, api: str, version: int, **fields: Any) -> Message | None:
        """Returns the response, or None if the broker closed the connection."""
        try:
            return self.call(api, version, **fields)
        except (ConnectionError, ssl.SSLError):
            return None

    def is_served(self) -> bool:
        """Returns whether a Metadata request gets a response."""
        return self.try_call("Metadata", 4, **requests.metadata("absent")) is not None

    def handshake(self, mechanism: str, version: int = 1) -> int | None:
        response = self.try_call("SaslHandshake", version, Mechanism=mechanism)
        return response and response["ErrorCode"]

    def authenticate(self, message: str) -> int | None:
        response = self.try_call("SaslAuthenticate", 1, AuthBytes=message)
        if response is None:
            return None
        self.error_message, self.challenge = response["ErrorMessage"] or "", response["AuthBytes"].decode()
        self.lifetime_ms = response["SessionLifetimeMs"]
        return response["ErrorCode"]

    def login(self, mechanism: str, user: str = "alice", secret: str = PASSWORD) -> int | None:
        """Runs a whole exchange. For OAUTHBEARER, `secret` is the token."""
        if (code := self.handshake(mechanism)) != 0:
            return code
        if mechanism == "PLAIN":
            return self.authenticate(f"\0{user}\0{secret}")
        if mechanism == "OAUTHBEARER":
            code = self.authenticate(f"n,,\1auth=Bearer {secret}\1\1")
            return self.authenticate("\1") if self.challenge else code
        first, digest = f"n={user},r=nonce", f"sha{mechanism[-3:]}"
        if (code := self.authenticate(f"n,,{first}")) != 0:
            return code
        nonce, salt, iterations = (field[2:] for field in self.challenge.split(","))
        salted = hashlib.pbkdf2_hmac(digest, secret.encode(), base64.b64decode(salt), int(iterations))
        key, final = hmac.digest(salted, b"Client Key", digest), f"c=biws,r={nonce}"
        signature = hmac.digest(hashlib.new(digest, key).digest(), f"{first},{self.challenge},{final}".encode(), digest)
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        return self.authenticate(f"{final},p={base64.b64encode(proof).decode()}")


class Listeners:
    """Ports and server settings for the given listener names and protocols, plus a PLAINTEXT listener."""

    def __init__(self, protocols: Mapping[str, str]) -> None:
        protocols = {"PLAINTEXT": "PLAINTEXT", **protocols, "CONTROLLER": "PLAINTEXT"}
        self.ports = {name: port for port, name in enumerate(protocols, free_block(len(protocols)))}
        addresses = [f"{name}://{self.address(name)}" for name in protocols]
        self.settings = {
            "listeners": ",".join(addresses),
            "advertised.listeners": ",".join(addresses[:-1]),
            "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
            "controller.quorum.voters": f"1@{self.address('CONTROLLER')}",
        }

    def address(self, name: str) -> str:
        return f"127.0.0.1:{self.ports[name]}"

    def connect(self, name: str, context: ssl.SSLContext | None = None) -> Session:
        return Session(self.ports[name], context)

    def alter_user(self, change: object) -> None:
        """Applies one SCRAM upsertion or deletion, and raises if it is rejected."""
        admin = topics.admin(self.address("PLAINTEXT"))
        for future in admin.alter_user_scram_credentials([change]).values():
            future.result(30)


def upsertion(user: str, mechanism: str, password: str = PASSWORD, iterations: int = 4096) -> object:
    info = ScramCredentialInfo(ScramMechanism[mechanism.replace("-", "_")], iterations)
    return UserScramCredentialUpsertion(user, info, password.encode())


@dataclass(frozen=True)
class SecuredNode:
    """The listeners of a running node, and the credentials of its user alice."""

    listeners: Listeners
    pki: Pki
    alice: Identity
    provider: IdentityProvider

    def secret(self, mechanism: str) -> str:
        return self.provider.token() if mechanism == "OAUTHBEARER" else PASSWORD
