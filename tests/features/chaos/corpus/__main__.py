"""Run `ottla chaos` with its default faults on buggy and correct applications, and print a table of the verdicts.

Needs KAFKA_HOME. Exits with 1 unless each bug is caught on nine seeds of ten, and each correct application passes.
"""

import argparse
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from features.chaos.corpus.catalogue import APPLICATIONS, SOURCES, Application
from harness import target
from harness.kafka import kafka_home
from harness.local import run_directory


def main(applications: Sequence[Application]) -> int:
    parser = argparse.ArgumentParser(prog="features.chaos.corpus", description=__doc__)
    target.add_binary_argument(parser)
    parser.add_argument("names", nargs="*", help="the applications to run (default: all)")
    parser.add_argument("--seed", type=int, default=1, help="the first seed (default: %(default)s)")
    parser.add_argument("--seeds", type=int, default=10, help="seeds per application (default: %(default)s)")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="runs at once (default: the cores)")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - {application.name for application in applications}:
        parser.error(f"unknown applications: {sorted(unknown)}")
    chosen = [application for application in applications if application.name in arguments.names] or applications
    directory = run_directory("corpus")
    os.environ |= {"CLASSPATH": f"{directory}:{kafka_home()}/libs/*"}
    subprocess.run(["javac", "-proc:none", "-d", directory, *SOURCES.rglob("*.java")], check=True)
    print(f"the reports are in {directory}\n\n| application | bug | failed | passed | no verdict | findings |")
    print("|---" * 6 + "|", flush=True)
    with ThreadPoolExecutor(arguments.jobs) as pool:
        runs = pool.map(lambda application: _run(application, arguments, directory / application.name), chosen)
        are_right = [_report(application, outcomes) for application, outcomes in zip(chosen, runs, strict=True)]
    return 0 if all(are_right) else 1


def _run(application: Application, arguments: argparse.Namespace, directory: Path) -> list[dict[str, Any]]:
    directory.mkdir()
    options = [f"--seed={arguments.seed}", f"--seeds={arguments.seeds}", *application.options]
    with (directory / "output.log").open("w") as log:
        result = subprocess.run(
            [arguments.binary, "chaos", "-o", "json", *options, "--", *application.command], cwd=directory,
            env=os.environ | {"TMPDIR": str(directory)}, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log,
        )
    return json.loads(result.stdout)


def _report(application: Application, outcomes: list[dict[str, Any]]) -> bool:
    """Prints the application's row, and returns whether its verdicts are right."""
    verdicts = Counter(outcome["verdict"] for outcome in outcomes)
    owners = [owner for outcome in outcomes for owner in (outcome, *outcome["clients"])]
    kinds = sorted({finding["kind"] for owner in owners for finding in owner["findings"] if finding["is_failure"]})
    counts = " | ".join(str(verdicts[verdict]) for verdict in ("failed", "passed", "no_verdict"))
    print(f"| {application.name} | {application.bug or 'none'} | {counts} | {', '.join(kinds)} |", flush=True)
    return verdicts["failed"] >= 0.9 * len(outcomes) if application.bug else verdicts["passed"] == len(outcomes)


if __name__ == "__main__":
    sys.exit(main(APPLICATIONS))
