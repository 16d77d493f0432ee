"""Certificates and server settings for secured clusters. All keys are generated at test time with `openssl`."""

import secrets
import ssl
import subprocess
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

LOOPBACK = "DNS:localhost,IP:127.0.0.1"
_EC_KEY = ("ec", "-pkeyopt", "ec_paramgen_curve:P-256")
_BIT_STRING, _SEQUENCE = 0x03, 0x30
_MODULES = {
    "PLAIN": "plain.PlainLoginModule", "SCRAM": "scram.ScramLoginModule",
    "OAUTHBEARER": "oauthbearer.OAuthBearerLoginModule",
}


def openssl(*arguments: str | Path, stdin: bytes = b"") -> bytes:
    """Runs `openssl` and returns its output."""
    done = subprocess.run(["openssl", *arguments], input=stdin, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


@dataclass(frozen=True)
class Identity:
    """PEM files with a private key, its certificate, and both together as a Kafka key store."""

    key: Path
    certificate: Path
    store: Path


class Pki:
    """A certificate authority in a directory. `ca` is its certificate, signed by `parent` or by itself."""

    def __init__(self, directory: Path, parent: "Pki | None" = None) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.directory, self.ca, self.key = directory, directory / "ca.pem", directory / "ca.key"
        openssl(
            "req", "-x509", "-nodes", "-newkey", *_EC_KEY, "-keyout", self.key, "-out", self.ca, "-days", "365",
            "-subj", f"/CN=ca-{secrets.token_hex(4)}", "-addext", "keyUsage=keyCertSign",
            *(("-CA", parent.ca, "-CAkey", parent.key) if parent else ()),
        )

    def issue(
        self, name: str, subject: str = "", hosts: str = LOOPBACK, days: int = 30, rsa: bool = False, uses: str = ""
    ) -> Identity:
        """Issues a certificate, by default for `CN=name`. Issuing a name again replaces its store atomically."""
        key, certificate, store, new = (self.directory / f"{name}.{end}" for end in ("key", "crt", "pem", "new"))
        request = openssl(
            "req", "-new", "-nodes", "-newkey", *(["rsa:2048"] if rsa else _EC_KEY), "-keyout", key, "-utf8",
            "-subj", subject or f"/CN={name}",
            "-addext", f"subjectAltName={hosts}" if hosts else "basicConstraints=CA:FALSE",
            *(("-addext", f"extendedKeyUsage={uses}") if uses else ()),
        )
        openssl(
            "x509", "-req", "-CA", self.ca, "-CAkey", self.key, "-set_serial", str(secrets.randbits(63)),
            "-days", str(days), "-copy_extensions", "copy", "-out", certificate, stdin=request,
        )
        new.write_bytes(key.read_bytes() + certificate.read_bytes())
        new.replace(store)
        return Identity(key, certificate, store)

    def issue_version_1(self, name: str, days: int = 30) -> Identity:
        """Issues an X.509 v1 certificate, as `openssl x509 -req` does before OpenSSL 3.2."""
        identity = self.issue(name, days=days)
        tbs, algorithm, _ = _elements(ssl.PEM_cert_to_DER_cert(identity.certificate.read_text()))
        tbs = _der(_SEQUENCE, b"".join(_elements(tbs)[1:7]))  # Without the version and the extensions.
        signature = _der(_BIT_STRING, b"\0" + openssl("dgst", "-sha256", "-sign", self.key, stdin=tbs))
        identity.certificate.write_text(ssl.DER_cert_to_PEM_cert(_der(_SEQUENCE, tbs + algorithm + signature)))
        identity.store.write_bytes(identity.key.read_bytes() + identity.certificate.read_bytes())
        return identity

    def settings(self, identity: Identity | None = None) -> dict[str, str]:
        """Returns the `ssl.*` properties of a node or Java client that trusts this authority."""
        trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(self.ca)}
        return trust | ({"ssl.keystore.type": "PEM", "ssl.keystore.location": str(identity.store)} if identity else {})

    def context(self, identity: Identity | None = None) -> ssl.SSLContext:
        """Returns a Python client context that trusts this authority."""
        context = ssl.create_default_context(cafile=self.ca)
        if identity:
            context.load_cert_chain(identity.store)
        return context


def _der(tag: int, contents: bytes) -> bytes:
    size = len(contents).to_bytes(1 + (len(contents) > 255))
    return bytes([tag] if len(contents) < 128 else [tag, 128 + len(size)]) + size + contents


def _elements(sequence: bytes) -> list[bytes]:
    """Splits a DER sequence."""

    def span(at: int) -> tuple[int, int]:
        start = at + 2 + max(sequence[at + 1] - 128, 0)
        return start, start + (int.from_bytes(sequence[at + 2 : start]) or sequence[at + 1])

    found, (at, end) = [], span(0)
    while at < end:
        found.append(sequence[at : (at := span(at)[1])])
    return found


def jaas(mechanism: str, **options: str) -> str:
    """Returns a `sasl.jaas.config` value."""
    text = "".join(f' {key}="{value}"' for key, value in options.items())
    return f"org.apache.kafka.common.security.{_MODULES[mechanism.split('-')[0]]} required{text};"


def for_listener(name: str, settings: Mapping[str, str]) -> dict[str, str]:
    """Adds the `listener.name.<name>.` prefix to each key."""
    return {f"listener.name.{name.lower()}.{key}": value for key, value in settings.items()}
