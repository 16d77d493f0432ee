"""One node with SASL and an authorizer for all tests of the scripts."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from harness.authorized import AuthorizedNode
from harness.clients.scripts import Scripts, link
from harness.plugins.failures import running


@pytest.fixture(scope="package")
def scripts(
    request: pytest.FixtureRequest, binary: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Scripts]:
    with running(AuthorizedNode("processes", binary), request.session) as node:
        scripts = link(binary, tmp_path_factory.mktemp("scripts"), node.bootstrap)
        for user in ("admin", "alice", "stranger"):
            (scripts.directory / f"{user}.properties").write_text(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.kafka.common."
                f'security.plain.PlainLoginModule required username="{user}" password="{user}-secret";\n'
            )
        yield scripts
