"""Checks the hardening of the container image and the compose file (guarantee `access-control`)."""

from pathlib import Path

import pytest

from harness import containers

#: The ports that each node publishes, as documented in the README.
PORTS = {1: {9092, 8080, 8081}, 2: {19092, 18080, 18081}, 3: {29092, 28080, 28081}}


@pytest.mark.full
@pytest.mark.docker
@pytest.mark.timeout(1200)
def test_containers_run_without_privileges(binary: Path) -> None:
    containers.build_image(binary)
    with containers.OttlaContainers() as cluster:
        for node in cluster.node_ids:
            assert _wrong(cluster.inspect(node), PORTS[node]) == [], f"node {node}"


def _wrong(found: dict, ports: set[int]) -> list[str]:
    config, host = found["Config"], found["HostConfig"]
    published = {int(row["HostPort"]) for rows in host["PortBindings"].values() for row in rows or ()}
    status = _status(found["State"]["Pid"])
    secrets = [line for line in config["Env"] if any(word in line.upper() for word in ("PASSWORD", "SECRET", "TOKEN"))]
    rules = {
        f"the user is {config['User']!r}": config["User"] not in ("", "root", "0"),
        f"the process runs as {status['Uid']}": "0" not in status["Uid"].split(),
        f"the process has capabilities {status['CapEff']}": int(status["CapEff"], 16) == 0,
        "the process may gain privileges": status["NoNewPrivs"] == "1",
        "the root file system is writable": host["ReadonlyRootfs"],
        "the container is privileged": not host["Privileged"],
        f"published ports are {published}": published == ports,
        f"secrets in the environment: {secrets}": not secrets,
        f"unexpected entrypoint: {config['Entrypoint']}": config["Entrypoint"] == ["/usr/local/libexec/ottla"],
    }
    return [wrong for wrong, holds in rules.items() if not holds]


def _status(pid: int) -> dict[str, str]:
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return {name: value.strip() for name, _, value in (line.partition(":") for line in lines)}
