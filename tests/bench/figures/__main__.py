"""Repeatedly measures F-1 to F-11 and P-16 of docs/reference/reliability.md and prints the median and worst values.

Uses a local cluster with default settings and librdkafka as the client. Exceeding a hard limit fails the run.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import traceback
from dataclasses import asdict, replace
from pathlib import Path

from bench import page
from bench.figures import failover, restarts, slowness
from bench.figures.figure import Bench, Figure, Measured, Sample, grouped
from harness import target
from harness.console import Console
from harness.local import run_directory
from harness.scenario import SKIPPED, Skipped

FIGURES: tuple[Figure, ...] = failover.FIGURES + restarts.FIGURES + slowness.FIGURES
_RESULT = "samples.json"


def main() -> int:
    parser = argparse.ArgumentParser(prog="bench.figures", description=__doc__)
    names = sorted({name for figure in FIGURES for name in figure.names})
    parser.add_argument("figures", nargs="*", metavar="FIGURE", help=f"any of {', '.join(names)} (default: all)")
    target.add_arguments(parser, target.BENCHMARKS)
    parser.add_argument("--limit", type=float, help="replace the hard limit of the selected figures")
    parser.add_argument("--repeat", type=int, default=10, help="measurements per figure (default: %(default)s)")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    parser.add_argument("--inside", nargs=2, metavar=("NUMBER", "DIRECTORY"), help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.figures) - set(names):
        parser.error(f"unknown figures: {', '.join(unknown)}")
    if arguments.target == "processes":
        target.require_binary(arguments.binary)
    elif arguments.figures != ["broker_killed"] and not arguments.inside:
        parser.error("only broker_killed supports --target")
    console = Console()
    if arguments.inside:
        return _measure(FIGURES[int(arguments.inside[0])], Path(arguments.inside[1]), arguments, console)
    measured: list[Measured] = []
    passed = failed = skipped = 0
    for number, figure in enumerate(FIGURES):
        if arguments.figures and not figure.names & set(arguments.figures):
            continue
        console.step(f"{figure.id}: {figure.what}")
        code, samples = _run_child(number, figure, arguments)
        if code == SKIPPED:
            skipped += 1
            continue
        found = grouped(replace(figure, limit=arguments.limit or figure.limit), samples)
        for row in found:
            console.step(f"  {row.what}: median {row.median:,.0f} {row.unit}, worst {row.worst:,.0f} {row.unit}")
        measured += found
        # A figure without samples counts as failed.
        good = code == 0 and bool(found) and all(row.within_limit for row in found)
        passed, failed = passed + good, failed + (not good)
    console.table(_HEADER, _rows(measured))
    if arguments.page:
        page.replace(arguments.page, "figures", f"{arguments.repeat} times", "bench.figures", _HEADER, _rows(measured))
    print(f"{passed} passed, {failed} failed, {skipped} skipped", flush=True)
    return 1 if failed else 0 if passed else SKIPPED


def _run_child(number: int, figure: Figure, arguments: argparse.Namespace) -> tuple[int, list[Sample]]:
    """Measures a figure in a child process, in new namespaces if the figure needs them."""
    directory = run_directory("figure")
    command = [
        sys.executable, "-m", "bench.figures", f"--binary={arguments.binary}", f"--target={arguments.target}",
        f"--repeat={arguments.repeat}", "--inside", str(number), str(directory),
    ]
    if figure.namespaces:
        command = ["unshare", *(f"--{namespace}" for namespace in figure.namespaces), "--", *command]
    code = subprocess.run(command, check=False).returncode
    result = directory / _RESULT
    samples = [Sample(**fields) for fields in json.loads(result.read_text())] if result.exists() else []
    shutil.rmtree(directory, ignore_errors=True)
    return code, samples


def _measure(figure: Figure, directory: Path, arguments: argparse.Namespace, console: Console) -> int:
    samples: list[Sample] = []
    code = 0
    try:
        for sample in figure.measure(Bench(arguments.binary, arguments.repeat, directory, console, arguments.target)):
            samples.append(sample)
            console.step(f"  {sample.name} {sample.value:,.0f} {figure.unit}")
    except Skipped as reason:
        print(f"!! SKIPPED {figure.id}: {reason}", flush=True)
        code = 1 if samples else SKIPPED
    except Exception:  # Keep the samples so far, and let the remaining figures run.
        traceback.print_exc(file=sys.stdout)
        code = 1
    (directory / _RESULT).write_text(json.dumps([asdict(sample) for sample in samples]))
    sys.stdout.flush()
    # Skip interpreter shutdown, which a client of a stopped cluster could block.
    os._exit(code)


def _rows(measured: list[Measured]) -> list[tuple[str, ...]]:
    return [
        (
            row.id, row.what, str(len(row.values)), f"{row.median:,.0f} {row.unit}", f"{row.worst:,.0f} {row.unit}",
            f"{row.target:,.0f} {row.unit}", "–" if row.limit is None else f"{row.limit:,.0f} {row.unit}",
        )
        for row in measured
    ]


_HEADER = ("id", "figure", "times", "median", "worst", "target", "hard limit")


if __name__ == "__main__":
    sys.exit(main())
