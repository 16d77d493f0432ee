"""The compose file with MinIO. Its image comes from a registry, so the containers are not started."""

import json
import subprocess
from pathlib import Path

import pytest

pytestmark = [pytest.mark.full, pytest.mark.docker]


def test_every_broker_gets_the_bucket_and_its_password() -> None:
    if subprocess.run(["docker", "compose", "version"], capture_output=True, check=False).returncode:
        pytest.skip("THE COMPOSE FILE WITH MINIO IS NOT TESTED: Docker lacks the compose plug-in")
    files = ("-f", "docker-compose.yml", "-f", "docker-compose.backup.yml")
    command = ["docker", "compose", *files, "config", "--format", "json"]
    services = json.loads(subprocess.check_output(command, cwd=Path(__file__).parents[3] / "deploy"))["services"]
    password = services["minio"]["environment"]["MINIO_ROOT_PASSWORD"]
    for node in (1, 2, 3):
        environment = services[f"broker-{node}"]["environment"]
        assert environment["KAFKA_NODE_ID"] == str(node)
        assert environment["KAFKA_OTTLA_REMOTE_STORAGE_OPTIONS"].endswith(f"secret_access_key={password}")
