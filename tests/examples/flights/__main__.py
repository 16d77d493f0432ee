"""Stream 336,776 flight records through the cluster at KAFKA_BOOTSTRAP_SERVERS, and verify them."""

import argparse
import os
import sys

from examples.flights.job import client_files, job
from harness.cluster import Violation
from harness.console import Console


def main() -> int:
    parser = argparse.ArgumentParser(prog="examples.flights", description=__doc__)
    parser.add_argument("--duration", type=float, default=40.0, help="seconds to spend producing (default: 40)")
    duration_s, console = parser.parse_args().duration, Console()
    bootstrap = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
    try:
        with client_files() as directory:
            if violations := job(bootstrap, duration_s, console, directory):
                raise Violation(violations)
    except Violation as violation:
        violations = violation.args[0]
    console.verdict(violations, "every flight is stored once and in order, and was consumed")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
