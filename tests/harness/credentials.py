"""The certificates, users and settings that `ottla dev-credentials` generates."""

import socket
import ssl
from pathlib import Path

from harness.cli import Cli

#: The harness names every client listener PLAINTEXT, whatever its protocol.
LISTENER = "PLAINTEXT"


class Credentials:
    """A directory of generated files. `generate` creates them, and later renews the node certificate."""

    def __init__(self, binary: Path, directory: Path, listener: str = LISTENER) -> None:
        self._cli = Cli(binary)
        self._listener = listener
        self.directory = directory
        self.ca, self.node, self.admin = (directory / name for name in ("ca.pem", "node.pem", "client.properties"))

    def generate(self) -> "Credentials":
        """Runs `ottla dev-credentials`."""
        self._cli.run("dev-credentials", self.directory, f"--listeners={self._listener}")
        return self

    def server(self) -> dict[str, str]:
        """Returns the server properties: SASL_SSL with SCRAM, mutual TLS for the controller, HTTPS and ACLs."""
        return self._read("server.properties")

    def librdkafka(self) -> dict[str, str]:
        """Returns the client settings of the super user `admin`."""
        return self._read("librdkafka.properties") | {"ssl.ca.location": str(self.ca)}

    def context(self, certificate: Path | None = None) -> ssl.SSLContext:
        """Returns a client context that trusts the authority and optionally presents a certificate."""
        context = ssl.create_default_context(cafile=self.ca)
        if certificate:
            context.load_cert_chain(certificate)
        return context

    def served_certificate(self, address: str) -> bytes | None:
        """Returns the certificate that the listener at `host:port` presents."""
        host, port = address.split(":")
        plain = socket.create_connection((host, int(port)), timeout=10)
        with self.context().wrap_socket(plain, server_hostname=host) as tls:
            return tls.getpeercert(binary_form=True)

    def _read(self, name: str) -> dict[str, str]:
        return dict(line.split("=", 1) for line in (self.directory / name).read_text().splitlines())


def plain_users(listener: str, *users: str) -> dict[str, str]:
    """Returns a listener's JAAS entry for PLAIN. Each password is `NAME-secret`; nodes log in as the first user."""
    options = " ".join(f'user_{user}="{user}-secret"' for user in users)
    return {
        f"listener.name.{listener.lower()}.plain.sasl.jaas.config":
            "org.apache.kafka.common.security.plain.PlainLoginModule required "
            f'username="{users[0]}" password="{users[0]}-secret" {options};'
    }


def settings(credentials: Credentials, protocol: str = "SASL_SSL", mechanism: str = "SCRAM-SHA-512") -> dict[str, str]:
    """Returns server properties with one protocol on both listeners, the PLAIN user alice, and plain HTTP."""
    server = credentials.server()
    scram = "listener.name.{}.scram-sha-512.sasl.jaas.config"
    return server | plain_users(LISTENER, "node", "alice") | plain_users("CONTROLLER", "node", "alice") | {
        "listener.security.protocol.map": f"{LISTENER}:{protocol},CONTROLLER:{protocol}",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": mechanism, "sasl.mechanism.controller.protocol": mechanism,
        scram.format("controller"): server[scram.format(LISTENER.lower())],
        "listener.name.controller.ssl.client.auth": "requested",
        "listener.name.plaintext.ssl.client.auth": "requested",
        "ottla.http.security.listener.name": "", "transaction.state.log.num.partitions": "3",
        "offsets.topic.num.partitions": "3", "group.initial.rebalance.delay.ms": "0",
    }
