"""Fixtures of the bucket tests. `on(...)` of harness/bucket/rig.py selects the stores of a test."""

import functools
import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from harness import stores
from harness.bucket.rig import Rig
from harness.clients.applications import Applications
from harness.local import run_directory
from harness.plugins.failures import failed_since
from harness.scenario import Skipped
from harness.store_proxy import StoreProxy

Servers = Callable[[str], stores.Server]


@pytest.fixture(scope="package")
def servers(request: pytest.FixtureRequest) -> Iterator[Servers]:
    """Returns the S3 server of a kind, which starts on first use."""
    failures, directory = request.session.testsfailed, run_directory("stores")
    with ExitStack() as stack:

        @functools.cache
        def server(kind: str) -> stores.Server:
            try:
                return stack.enter_context(stores.serve(kind, directory))
            except Skipped as reason:
                pytest.skip(str(reason))

        yield server
    if not failed_since(request.session, failures):
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def proxy(servers: Servers) -> Iterator[StoreProxy]:
    """A proxy in front of MinIO. In a test that has it, the nodes use it."""
    with StoreProxy(servers(stores.MINIO)) as running:
        yield running


@pytest.fixture
def store(request: pytest.FixtureRequest, servers: Servers, workspace: Path) -> stores.Store:
    """An empty store, by default a directory."""
    if "proxy" in request.fixturenames:
        proxy = request.getfixturevalue("proxy")
        return stores.S3(proxy.upstream, proxy.port)
    kind = getattr(request, "param", stores.DIRECTORY)
    return stores.Directory(workspace / "bucket") if kind == stores.DIRECTORY else stores.S3(servers(kind))


@pytest.fixture
def rig(request: pytest.FixtureRequest, binary: Path, store: stores.Store) -> Iterator[Rig]:
    """Starts clusters on the store, which end with the test."""
    with ExitStack() as stack:
        yield Rig(binary, store, stack, request.session)


@pytest.fixture
def apps(rig: Rig, workspace: Path) -> Iterator[Applications]:
    """Runs programs, and kills them before the clusters stop."""
    with closing(Applications(workspace)) as applications:
        yield applications
