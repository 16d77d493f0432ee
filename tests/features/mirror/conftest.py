"""Fixtures of the mirror tests. Most share one target, and one source of each kind, which `of(...)` selects."""

import functools
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from features.mirror.rig import KAFKA, OTTLA, Start, create_kafka
from harness import stores
from harness.bucket.rig import SETTINGS, Rig, Site
from harness.clients.applications import Applications
from harness.ottla import OttlaProcesses
from harness.plugins.failures import running
from harness.scenario import Skipped
from harness.store_proxy import StoreProxy


def _clusters(request: pytest.FixtureRequest, binary: Path) -> Iterator[Start]:
    with ExitStack() as stack:

        def start(kind: str = OTTLA, extra: Mapping[str, str] | None = None, **layout: int) -> Site:
            create = create_kafka if kind == KAFKA else OttlaProcesses
            cluster = create(binary, extra=SETTINGS | dict(extra or {}), **layout)
            return Site(stack.enter_context(running(cluster, request.session)))

        yield start


@pytest.fixture
def start(request: pytest.FixtureRequest, binary: Path) -> Iterator[Start]:
    """Starts clusters that end with the test."""
    yield from _clusters(request, binary)


@pytest.fixture(scope="package")
def shared_cluster(request: pytest.FixtureRequest, binary: Path) -> Iterator[Callable[[str, int], Site]]:
    """Returns the package's cluster of a kind and a number of nodes, which starts on first use."""
    for start in _clusters(request, binary):
        yield functools.cache(lambda kind, brokers: start(kind, brokers=brokers))


@pytest.fixture
def source(request: pytest.FixtureRequest, shared_cluster: Callable[[str, int], Site]) -> Site:
    """A shared source with one node, by default Ottla."""
    return shared_cluster(getattr(request, "param", OTTLA), 1)


@pytest.fixture
def here(shared_cluster: Callable[[str, int], Site]) -> Iterator[Site]:
    """The shared target, with three nodes. Its mirrors are deleted after the test."""
    yield (site := shared_cluster(OTTLA, 3))
    for mirror in site.cli.attempt("mirror status -o json").json:
        if mirror["state"] == "promoting":
            site.cli.attempt(f"mirror resume {mirror['name']}")
        site.cli.run(f"mirror delete {mirror['name']} --yes")


@pytest.fixture
def proxy(workspace: Path) -> Iterator[StoreProxy]:
    """A proxy in front of MinIO. In a test that has it, the bucket is there, and otherwise in a directory."""
    with ExitStack() as stack:
        try:
            server = stack.enter_context(stores.serve(stores.MINIO, workspace))
        except Skipped as reason:
            pytest.skip(str(reason))
        yield stack.enter_context(StoreProxy(server))


@pytest.fixture
def rig(request: pytest.FixtureRequest, binary: Path, workspace: Path) -> Iterator[Rig]:
    """Starts clusters with a bucket, which end with the test."""
    proxy = request.getfixturevalue("proxy") if "proxy" in request.fixturenames else None
    store = stores.S3(proxy.upstream, proxy.port) if proxy else stores.Directory(workspace / "bucket")
    with ExitStack() as stack:
        yield Rig(binary, store, stack, request.session)


@pytest.fixture
def apps(start: Start, workspace: Path) -> Iterator[Applications]:
    """Runs programs, and kills them before the clusters stop."""
    with closing(Applications(workspace)) as applications:
        yield applications
