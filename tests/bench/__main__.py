"""Runs workloads on several systems in interleaved rounds, and compares the last system with the others.

The run fails if Ottla exceeds a workload's limit. `--list` describes the workloads and their parameters.
"""

import argparse
import fnmatch
import inspect
import os
import sys
import textwrap
from dataclasses import replace
from pathlib import Path

from bench import page, report
from bench.runner import Runner
from bench.systems import SYSTEMS
from bench.table import WORKLOADS
from bench.workload import Workload
from harness import target
from harness.console import Console
from harness.scenario import SKIPPED

_PARAMETERS = {name: value for workload in WORKLOADS for name, value in workload.parameters.items()}


def main() -> int:
    """Runs the selected workloads and returns the exit code."""
    options = _parser().parse_args()
    workloads = _select(options.workloads or ["*" if options.list else "throughput"])
    if options.list:
        print("\n\n".join(map(_describe, workloads)))
        return 0
    for name in _PARAMETERS.keys() & vars(options).keys():
        if not any(name in workload.parameters for workload in workloads):
            sys.exit(f"no selected workload has the parameter {_option(name)}")
    for binary in filter(None, (options.binary, options.baseline)):
        target.require_binary(binary)
    if any(workload.needs_namespaces for workload in workloads) and os.geteuid() == 0 and not options.unshared:
        script = 'ip link set lo up && exec "$@" --unshared'
        os.execvp("unshare", ["unshare", "--net", "--mount", "sh", "-c", script, "sh", *sys.orig_argv])
    overrides = {key: value for key in ("rounds", "warm_up") if (value := getattr(options, key)) is not None}
    console = Console()
    runner = Runner(options, console)
    runner.run([replace(workload, **overrides) for workload in workloads])
    if not runner.results and not runner.errors:
        return SKIPPED
    violations = [text for result in runner.results for text in result.violations()]
    if runner.results:
        table = report.table(runner.results)
        console.step(table.method)
        console.table(table.header, table.rows)
        if options.page and not runner.errors:
            page.replace(options.page, " ".join(options.workloads) or "throughput", table)
    console.verdict(runner.errors + violations, "bench")
    return 1 if runner.errors or violations else 0


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="bench", description=__doc__, allow_abbrev=False)
    parser.add_argument("workloads", nargs="*", help="names, their part before `/`, or patterns (default: throughput)")
    parser.add_argument("--list", action="store_true", help="describe the workloads instead of running them")
    target.add_binary_argument(parser, target.BENCHMARKS)
    parser.add_argument("--systems", type=_systems, help=f"comma-separated: {', '.join(SYSTEMS)}")
    parser.add_argument("--baseline", type=Path, help="also run the last system with this binary of Ottla")
    parser.add_argument("--slow-disk", action="store_true", help="give Ottla's nodes 3,000 syncs/s of 2 ms each")
    parser.add_argument("--rounds", type=int, help="measured rounds of each system")
    parser.add_argument("--warm-up", type=int, help="unmeasured rounds of Kafka")
    parser.add_argument("--page", type=Path, help="update the table in this Markdown file")
    parser.add_argument("--unshared", action="store_true", help=argparse.SUPPRESS)
    group = parser.add_argument_group("parameters of workloads")
    for name, default in sorted(_PARAMETERS.items()):
        group.add_argument(_option(name), type=type(default), default=argparse.SUPPRESS)
    return parser


def _systems(text: str) -> list[str]:
    names = text.split(",")
    if set(names) - SYSTEMS.keys():
        raise argparse.ArgumentTypeError(f"choose from {', '.join(SYSTEMS)}")
    return names


def _select(patterns: list[str]) -> list[Workload]:
    selected = []
    for pattern in patterns:
        matches = [it for it in WORKLOADS if fnmatch.fnmatch(it.name, pattern) or it.name.startswith(f"{pattern}/")]
        if not matches:
            sys.exit(f"no workload matches {pattern}: see --list")
        selected += [workload for workload in matches if workload not in selected]
    return selected


def _describe(workload: Workload) -> str:
    defaults = {"systems": ",".join(workload.systems), "rounds": workload.rounds, "warm_up": workload.warm_up}
    options = " ".join(f"{_option(name)} {value}" for name, value in (defaults | workload.parameters).items())
    function = getattr(workload.measure, "func", workload.measure)  # Unwraps a `partial`.
    return f"{workload.name} {options}\n{textwrap.indent(inspect.getdoc(function), '    ')}"


def _option(parameter: str) -> str:
    return f"--{parameter.replace('_', '-')}"


if __name__ == "__main__":
    code = main()
    sys.stdout.flush()
    os._exit(code)  # Skips the interpreter's shutdown, which a client of a stopped cluster could block.
