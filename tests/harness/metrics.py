"""Reads labelled series from the metric pages of all nodes."""

import json
import re

from harness import http
from harness.ottla import OttlaProcesses
from harness.waiting import until

_LABEL = re.compile(r'(\w+)="((?:[^"\\]|\\.)*)"')


def lines(cluster: OttlaProcesses, node: int, path: str = "/metrics") -> list[str]:
    """Returns the samples on one node's page."""
    response = http.get(cluster.nodes[node].http, path, 10)
    assert response and response[0] == 200, response
    return [line for line in response[1].split("\n") if line and not line.startswith("#")]


def values(cluster: OttlaProcesses, name: str, **labels: str) -> list[float]:
    """Returns the sorted values of the matching series on all running nodes."""
    return sorted(
        float(line.rpartition(" ")[2])
        for node in cluster.node_ids if cluster.is_running(node) and not cluster.is_paused(node)
        for line in lines(cluster, node) if line.startswith((name + "{", name + " "))
        if labels.items() <= {key: json.loads(f'"{text}"') for key, text in _LABEL.findall(line)}.items()
    )


def expect(cluster: OttlaProcesses, name: str, expected: list[object], **labels: str) -> None:
    """Waits until `values` returns `expected`."""
    until(f"{name}{labels} = {expected}", 30, lambda: values(cluster, name, **labels) == expected, poll_s=0.2)
