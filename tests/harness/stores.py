"""Object stores for a cluster's bucket: a directory, MinIO and SeaweedFS."""

import abc
import hashlib
import hmac
import os
import signal
import uuid
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from http.client import HTTPConnection, HTTPException, HTTPResponse
from pathlib import Path
from urllib.parse import parse_qsl, quote, urlencode
from xml.etree import ElementTree

from harness import conda
from harness.ports import free_block
from harness.process import Process
from harness.waiting import until

DIRECTORY, MINIO, SEAWEEDFS = "directory", "minio", "seaweedfs"
SERVERS = (MINIO, SEAWEEDFS)
ACCESS_KEY, SECRET_KEY = "test", "secret-of-the-test-store"
_PACKAGES = ("minio-server=2025.01.20.14.49.07", "seaweedfs=4.18")
_BUCKET, _REGION = "ottla", "us-east-1"


class Store(abc.ABC):
    """The objects below one URL, by their names in docs/reference/bucket.md."""

    #: The values of `ottla.remote.storage.url` and `ottla.remote.storage.options`.
    url: str
    options = ""

    @abc.abstractmethod
    def names(self, prefix: str = "") -> list[str]:
        """Returns the sorted names that start with `prefix`."""

    @abc.abstractmethod
    def get(self, name: str) -> bytes | None:
        """Returns an object, or None if it does not exist."""

    @abc.abstractmethod
    def put(self, name: str, content: bytes) -> None:
        """Creates or replaces an object."""

    @abc.abstractmethod
    def delete(self, name: str) -> None:
        """Deletes an object."""

    @property
    def settings(self) -> dict[str, str]:
        """The server properties that select this store."""
        options = {"ottla.remote.storage.options": self.options} if self.options else {}
        return {"ottla.remote.storage.url": self.url} | options

    def digests(self) -> dict[str, str]:
        """Returns a hash of each object."""
        return {name: hashlib.sha256(self.get(name) or b"").hexdigest() for name in self.names()}

    def holds(self, text: bytes) -> bool:
        """Returns whether any object contains these bytes."""
        return any(text in (self.get(name) or b"") for name in self.names())

    def corrupt(self, name: str) -> None:
        """Flips one bit in the middle of an object."""
        content = bytearray(self.get(name))
        content[len(content) // 2] ^= 1
        self.put(name, bytes(content))


class Directory(Store):
    """A `file://` store."""

    def __init__(self, path: Path) -> None:
        path.mkdir(parents=True, exist_ok=True)
        self._path, self.url = path, path.as_uri()

    def names(self, prefix: str = "") -> list[str]:
        paths = (Path(folder, file) for folder, _, files in os.walk(self._path) for file in files)
        names = (str(path.relative_to(self._path)) for path in paths)
        # A name with "#" is an upload in progress.
        return sorted(name for name in names if name.startswith(prefix) and "#" not in name)

    def get(self, name: str) -> bytes | None:
        with suppress(FileNotFoundError):
            return (self._path / name).read_bytes()
        return None

    def put(self, name: str, content: bytes) -> None:
        (self._path / name).parent.mkdir(parents=True, exist_ok=True)
        (self._path / name).write_bytes(content)

    def delete(self, name: str) -> None:
        (self._path / name).unlink()


@dataclass(frozen=True)
class Server:
    """An S3 server on loopback."""

    port: int

    @contextmanager
    def open(
        self, method: str, target: str, body: bytes = b"", headers: Mapping[str, str] | None = None
    ) -> Iterator[HTTPResponse]:
        """Sends a request with an AWS Signature Version 4. `target` is an encoded path with an optional query."""
        path, _, query = target.partition("?")
        query = urlencode(sorted(parse_qsl(query, keep_blank_values=True)), quote_via=quote)
        now, payload = f"{datetime.now(UTC):%Y%m%dT%H%M%SZ}", "UNSIGNED-PAYLOAD"
        sent = {name.lower(): value for name, value in (headers or {}).items()}
        sent |= {"host": f"127.0.0.1:{self.port}", "x-amz-date": now, "x-amz-content-sha256": payload}
        names, scope = ";".join(sorted(sent)), f"{now[:8]}/{_REGION}/s3/aws4_request"
        lines = [method, path, query, *(f"{name}:{sent[name]}" for name in sorted(sent)), "", names, payload]
        text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256("\n".join(lines).encode()).hexdigest()])
        key = f"AWS4{SECRET_KEY}".encode()
        for part in (*scope.split("/"), text):
            key = hmac.digest(key, part.encode(), "sha256")
        credential = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
        sent["authorization"] = f"AWS4-HMAC-SHA256 {credential}"
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, f"{path}?{query}" if query else path, body, sent)
            yield connection.getresponse()


class S3(Store):
    """A new prefix in a server's bucket. Nodes connect to `port`, which may be a proxy's."""

    def __init__(self, server: Server, port: int | None = None) -> None:
        self.server, self._prefix = server, uuid.uuid4().hex[:12]
        self.url = f"s3://{_BUCKET}/{self._prefix}"
        keys = f"access_key_id={ACCESS_KEY},secret_access_key={SECRET_KEY}"
        self.options = f"endpoint=http://127.0.0.1:{port or server.port},region={_REGION},{keys}"

    def path(self, name: str) -> str:
        """Returns the HTTP path of an object."""
        return quote(f"/{_BUCKET}/{self._prefix}/{name}")

    def names(self, prefix: str = "") -> list[str]:
        names, query = [], {"list-type": "2", "prefix": f"{self._prefix}/{prefix}"}
        while True:
            page = ElementTree.fromstring(self._call("GET", f"/{_BUCKET}?{urlencode(query)}"))
            names += [key.text.partition("/")[2] for key in page.iterfind("{*}Contents/{*}Key")]
            if page.findtext("{*}IsTruncated") != "true":
                return sorted(name for name in names if name and not name.endswith("/"))
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")

    def get(self, name: str) -> bytes | None:
        return self._call("GET", self.path(name))

    def put(self, name: str, content: bytes) -> None:
        self._call("PUT", self.path(name), content)

    def delete(self, name: str) -> None:
        self._call("DELETE", self.path(name))

    def _call(self, method: str, target: str, body: bytes = b"") -> bytes | None:
        with self.server.open(method, target, body) as response:
            content = response.read()
        if (method, response.status) == ("GET", 404):
            return None
        if response.status >= 300:
            raise HTTPException(f"{method} {target}: {response.status} {content[:300]!r}")
        return content


@contextmanager
def serve(kind: str, directory: Path) -> Iterator[Server]:
    """Runs MinIO or SeaweedFS with its data and log in `directory`. Raises `Skipped` if it cannot be installed."""
    programs = conda.install("s3-servers", _PACKAGES, "TIERING AND BACKUP ARE NOT TESTED ON S3")
    port, data, log = free_block(8), directory / kind, directory / f"{kind}.log"
    data.mkdir()
    if kind == MINIO:
        (data / _BUCKET).mkdir()  # MinIO takes a directory as a bucket; SeaweedFS creates one at the first put.
        command = [programs / "minio", "server", "--address", f"127.0.0.1:{port}", data]
        env = dict(MINIO_ROOT_USER=ACCESS_KEY, MINIO_ROOT_PASSWORD=SECRET_KEY, MINIO_BROWSER="off", MINIO_UPDATE="off")
    else:
        ports = [f"{part}.port{grpc}" for part in ("s3", "master", "volume", "filer") for grpc in ("", ".grpc")]
        command = [
            programs / "weed", "server", "-s3", f"-dir={data}", "-ip=127.0.0.1", "-master.volumeSizeLimitMB=128",
            "-volume.max=400", "-volume.preStopSeconds=0", "-s3.port.iceberg=0",
            *(f"-{name}={port + place}" for place, name in enumerate(ports)),
        ]
        env = dict(AWS_ACCESS_KEY_ID=ACCESS_KEY, AWS_SECRET_ACCESS_KEY=SECRET_KEY)
    process, server = Process.spawn(command, log, os.environ | env), Server(port)

    def accepts_a_put() -> bool:
        if not process.alive:
            raise RuntimeError(f"{kind} exited during startup: see {log}")
        with suppress(OSError, HTTPException):
            S3(server).put("ready", b"ready")
            return True
        return False

    try:
        until(f"{kind} to accept a put", 120, accepts_a_put, poll_s=0.2)
        yield server
    finally:
        process.signal(signal.SIGKILL)
        process.wait(30)
