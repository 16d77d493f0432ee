"""Enable each deliberately injected bug (mutant) in turn and report which check detects it.

Fails if a mutant survives, or if a check fails on the unmodified code.
"""

import argparse
import sys
from pathlib import Path

from faults.mutants import live, page, simulation
from faults.mutants.catalogue import Mutant, chosen
from harness.console import Console
from harness.history import require_verifier


def main() -> int:
    parser = argparse.ArgumentParser(prog="faults.mutants", description=__doc__)
    parser.add_argument("mutants", nargs="*", help="mutants to run, such as TruncateToOwnHighWatermark (default: all)")
    parser.add_argument("--seeds", type=int, default=400, help="maximum simulator seeds per mutant (default: 400)")
    parser.add_argument("--only", choices=("simulation", "live"), help="run only the simulator or only real processes")
    parser.add_argument("--binary", type=Path, help="a server already built with the mutants feature")
    parser.add_argument("--page", type=Path, help="update the table in this file (tests/faults/mutants/README.md)")
    arguments = parser.parse_args()
    console = Console()
    wanted = chosen(arguments.mutants)
    violations: list[str] = []
    simulated: dict[str, str] = {}
    on_processes: dict[str, str] = {}
    if arguments.only != "live":
        simulated = _simulate(console, arguments.mutants, arguments.seeds, violations)
    if arguments.only != "simulation":
        on_processes = _live(console, [mutant for mutant in wanted if mutant.live], arguments.binary, violations)
    console.table(
        ("mutant", "simulation", "processes", "bug"),
        [(m.name, simulated.get(m.name, ""), on_processes.get(m.name, ""), m.what) for m in wanted],
    )
    if not arguments.only:
        unseen = [m.name for m in wanted if not (m.is_scripted or m.name in simulated or m.name in on_processes)]
        violations += [f"no test covers {name}" for name in unseen]
    if arguments.page:
        page.update(arguments.page, simulated, on_processes)
    console.verdict(violations, "every mutant is detected, with no false positives")
    return 1 if violations else 0


def _simulate(console: Console, names: list[str], seeds: int, violations: list[str]) -> dict[str, str]:
    console.step("building the simulator with the mutants feature")
    simulation.build()
    cells = {}
    try:
        for result in simulation.run(names, seeds):
            found = result.caught_by or "nothing"
            console.step(f"{result.name}: {found} after {result.seeds} seeds, {result.seconds:.0f} s")
            if not result.good:
                violations.append(f"simulation: {result.name}: {result.caught_by or 'survives'} {result.says}")
            cells[result.name] = result.cell()
    except simulation.SimulatorError as error:
        violations.append(f"simulation: {error}")
    return cells


def _live(console: Console, mutants: list[Mutant], binary: Path | None, violations: list[str]) -> dict[str, str]:
    if not mutants:
        return {}
    require_verifier()
    if binary is None:
        console.step("building the server with the mutants feature")
        binary = live.build()
    for scenario in dict.fromkeys(name for mutant in mutants for name in mutant.live):
        baseline = live.run(binary, None, scenario)
        console.step(f"no mutant, {scenario}: {baseline.found}, {baseline.seconds:.0f} s")
        if not baseline.good:
            violations.append(f"processes: {scenario} without a mutant: {baseline.found}")
    cells = {}
    for mutant in mutants:
        for scenario in mutant.live:
            result = live.run(binary, mutant, scenario)
            console.step(f"{mutant.name}, {scenario}: {result.found}, {result.seconds:.0f} s")
            cells[mutant.name] = result.cell()
            if result.good:
                break
        else:
            violations.append(f"processes: {mutant.name} survives")
    return cells


if __name__ == "__main__":
    sys.exit(main())
