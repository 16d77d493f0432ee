"""Runs a real Prometheus with the shipped configuration, on a shorter time scale."""

import json
import re
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from harness import http
from harness.ottla import OttlaProcesses
from harness.ports import free_block
from harness.process import Process
from harness.waiting import until

ROOT = Path(__file__).parents[3]
MONITORING = ROOT / "deploy/monitoring"


@dataclass(frozen=True)
class Prometheus:
    """A client of Prometheus' HTTP API."""

    address: tuple[str, int]

    def get(self, path: str, **parameters: str) -> Any:
        response = http.get(self.address, f"/api/v1/{path}?{urlencode(parameters)}", 10)
        assert response and response[0] == 200, (parameters, response)
        return json.loads(response[1])["data"]

    def query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of the resulting series whose value is a number."""
        return [row["metric"] for row in self.get("query", query=expression)["result"] if row["value"][1] != "NaN"]

    def expect_alerts(self, *names: str) -> None:
        """Waits until exactly these alerts fire, apart from those about the test machine's disk and speed."""
        firing = 'ALERTS{alertstate="firing", alertname!~"OttlaDiskFilling|OttlaSlowProduce"}'
        until(f"alerts {names}", 60, lambda: {row["alertname"] for row in self.query(firing)} == set(names), poll_s=0.3)


@contextmanager
def scraping(cluster: OttlaProcesses, directory: Path) -> Iterator[Prometheus]:
    """Scrapes the cluster every second. Alerts keep their conditions, but fire after one second."""
    config = (MONITORING / "prometheus.yml").read_text().replace("15s", "1s")
    config = config.replace("[alerts.yml]", f"[alerts.yml, {MONITORING}/aliases.yml]")
    for node in cluster.nodes.values():
        config = config.replace(f"broker-{node.id}:8080", "{}:{}".format(*node.http))
    (directory / "prometheus.yml").write_text(config)
    (directory / "alerts.yml").write_text(re.sub(r"for: \w+", "for: 1s", (MONITORING / "alerts.yml").read_text()))
    address = ("127.0.0.1", free_block(1))
    command = [
        "prometheus", f"--config.file={directory}/prometheus.yml", f"--storage.tsdb.path={directory}/tsdb",
        "--web.listen-address={}:{}".format(*address),
    ]
    process, prometheus = Process.spawn(command, directory / "prometheus.log"), Prometheus(address)
    try:
        until("Prometheus is ready", 60, lambda: (http.get(address, "/-/ready") or [0])[0] == 200, poll_s=0.2)
        until("all nodes are scraped", 60, lambda: len(prometheus.query("up == 1")) == len(cluster.nodes), poll_s=0.2)
        yield prometheus
    finally:
        process.signal(signal.SIGKILL)
        process.wait(10)
