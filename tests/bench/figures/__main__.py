"""The figures F-1 to F-11 of docs/reference/reliability.md, each measured again and again: median and worst.

Three nodes on this machine with their defaults, librdkafka as the client. A figure beyond its hard limit fails the run.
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
    target.add_arguments(parser)
    parser.add_argument("--limit", type=float, help="replace the hard limit of the selected figures")
    parser.add_argument("--repeat", type=int, default=10, help="measurements of each (default: %(default)s)")
    parser.add_argument("--markdown", action="store_true", help="print the table as docs/reference/benchmarks.md has it")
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
        return _inside(FIGURES[int(arguments.inside[0])], Path(arguments.inside[1]), arguments, console)
    measured: list[Measured] = []
    passed = failed = skipped = 0
    for number, figure in enumerate(FIGURES):
        if arguments.figures and not figure.names & set(arguments.figures):
            continue
        console.step(f"{figure.id}: {figure.what}")
        code, samples = _outside(number, figure, arguments)
        if code == SKIPPED:
            skipped += 1
            continue
        found = grouped(replace(figure, limit=arguments.limit or figure.limit), samples)
        for one in found:
            console.step(f"  {one.what}: median {one.median:,.0f} {one.unit}, worst {one.worst:,.0f} {one.unit}")
        measured += found
        # One that measured nothing holds nothing.
        good = code == 0 and bool(found) and all(one.holds for one in found)
        passed, failed = passed + good, failed + (not good)
    (_markdown if arguments.markdown else _table)(console, measured)
    print(f"{passed} passed, {failed} failed, {skipped} skipped", flush=True)
    return 1 if failed else 0 if passed else SKIPPED


def _outside(number: int, figure: Figure, arguments: argparse.Namespace) -> tuple[int, list[Sample]]:
    """Measures in a process of its own, in namespaces where it needs them."""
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


def _inside(figure: Figure, directory: Path, arguments: argparse.Namespace, console: Console) -> int:
    samples: list[Sample] = []
    code = 0
    try:
        for sample in figure.measure(Bench(arguments.binary, arguments.repeat, directory, console, arguments.target)):
            samples.append(sample)
            console.step(f"  {sample.name} {sample.value:,.0f} {figure.unit}")
    except Skipped as reason:
        print(f"!! SKIPPED {figure.id}: {reason}", flush=True)
        code = 1 if samples else SKIPPED
    except Exception:  # The other figures are still measured, and what this one found counts.
        traceback.print_exc(file=sys.stdout)
        code = 1
    (directory / _RESULT).write_text(json.dumps([asdict(sample) for sample in samples]))
    sys.stdout.flush()
    # A client that cannot reach its cluster any more must not hold the end up.
    os._exit(code)


def _rows(measured: list[Measured]) -> list[tuple[str, ...]]:
    return [
        (
            one.id, one.what, str(len(one.values)), f"{one.median:,.0f} {one.unit}", f"{one.worst:,.0f} {one.unit}",
            f"{one.target:,.0f} {one.unit}", "–" if one.limit is None else f"{one.limit:,.0f} {one.unit}",
        )
        for one in measured
    ]


_HEADER = ("id", "figure", "times", "median", "worst", "target", "hard limit")


def _table(console: Console, measured: list[Measured]) -> None:
    console.table(_HEADER, _rows(measured))


def _markdown(_: Console, measured: list[Measured]) -> None:
    for row in (_HEADER, ("---",) * len(_HEADER), *_rows(measured)):
        print(f"| {' | '.join(row)} |", flush=True)


if __name__ == "__main__":
    sys.exit(main())
