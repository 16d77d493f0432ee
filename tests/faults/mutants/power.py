"""Scenario: creates topics, cuts power to all nodes, and expects TOPIC_ALREADY_EXISTS when creating them again.

Runs as a separate program, because its disk images need private network and mount namespaces.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from harness import raw
from harness.chaos.rig import Rig
from harness.codes import Code
from harness.history import History
from harness.waiting import LimitExceeded

_TOPICS, _LIMIT_S = 8, 10.0
#: This program's exit code when brokers detect that the controllers lost committed metadata.
_REFUSED = 10


def play(binary: Path, env: Mapping[str, str], history: Path) -> tuple[str, ...]:
    """Runs the scenario in new namespaces, writing `history`. Returns the violations that brokers detected."""
    command = ["unshare", "--net", "--mount", "--", sys.executable, "-m", "faults.mutants.power"]
    command += [str(binary), str(history)]
    code = subprocess.run(command, env={**os.environ, **env}, check=False).returncode
    if code not in (0, _REFUSED):
        raise RuntimeError(f"mutants.power exited with code {code}")
    return ("unique-node-identity",) if code == _REFUSED else ()


def main() -> int:
    parser = argparse.ArgumentParser(prog="faults.mutants.power", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("history", type=Path)
    arguments = parser.parse_args()
    rig = Rig(arguments.binary, arguments.history.parent)
    with History(arguments.history) as history, rig.cluster as cluster:
        history.begin("power")
        _create(rig, history)
        rig.cut_power(*cluster.node_ids)
        for node in cluster.node_ids:
            cluster.start_node(node)
        try:
            for node in cluster.node_ids:
                cluster.wait_ready(node)
        except LimitExceeded:
            logs = (cluster.log(node) for node in cluster.node_ids)
            if any("the quorum rejected this broker" in log for log in logs):
                return _REFUSED
            raise
        _create(rig, history)
    return 0


def _create(rig: Rig, history: History) -> None:
    """Sends one CreateTopics request per topic, without retries, and records the results."""
    for number in range(_TOPICS):
        name = f"power-{number}"
        operation = history.invoke("creator", "admin", action="create", name=name)
        code, message = raw.change_topic(rig.cluster.address(rig.cluster.node_ids[0]), name, _LIMIT_S, 1)
        if code == 0:
            history.ok(operation)
        elif code == Code.TOPIC_ALREADY_EXISTS:
            history.fail(operation, error=message)
        else:
            history.info(operation, error=message)


if __name__ == "__main__":
    sys.exit(main())
