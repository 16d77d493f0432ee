"""Runs workloads in rounds. The order of the systems alternates, so that a machine's drift affects all of them."""

import traceback
from argparse import Namespace
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

from bench import report
from bench.result import Result
from bench.run import Run
from bench.systems import SYSTEMS, System
from bench.turns import turns
from bench.workload import Workload, parameters_of
from harness.console import Console
from harness.kafka import kafka_home
from harness.local import remove_behind, run_directory
from harness.scenario import Skipped


class Runner:
    """Collects the results of workloads. A workload that fails keeps its results so far, and the next one runs."""

    def __init__(self, options: Namespace, console: Console) -> None:
        self._options = options
        self._console = console
        self._results: dict[Workload, dict[str, Result]] = {}
        self.errors: list[str] = []

    @property
    def results(self) -> list[Result]:
        """The results that have a measurement, ordered by workload and then by system."""
        return [result for by_system in self._results.values() for result in by_system.values() if result.series]

    def run(self, workloads: Sequence[Workload]) -> None:
        """Runs the workloads one after the other, except that those that share a cluster also share their rounds."""
        groups = defaultdict(list)
        for workload in workloads:
            groups[workload.setup if workload.shares_cluster else workload].append(workload)
        directory = run_directory("bench")
        try:
            for group in groups.values():
                names = ", ".join(workload.name for workload in group)
                try:
                    self._run_group(group, directory)
                except Skipped as reason:
                    print(f"!! SKIPPED {names}: {reason}", flush=True)
                except Exception as error:
                    traceback.print_exc()
                    self.errors.append(f"{names} did not finish: {error!r}")
        finally:
            remove_behind(directory)

    def _run_group(self, workloads: Sequence[Workload], directory: Path) -> None:
        first = workloads[0]
        systems = self._systems(first)
        for workload in workloads:
            self._results[workload] = {system.name: Result(workload, system) for system in systems}
        runs = [Run(it, self._options.binary, directory, self._console, self._options.slow_disk) for it in systems]
        with ExitStack() as stack:
            for run in runs if first.setup else ():
                run.fixture = self._call(first.setup, stack.enter_context(run))
            suspended = {run.system.name: run.cluster for run in runs if first.suspends_others}
            take_turn = stack.enter_context(turns(suspended))
            warm_up = [run for run in runs if run.system.is_kafka for _ in range(first.warm_up)]
            for number in range(first.rounds + 1):
                for run in (runs if number % 2 else runs[::-1]) if number else warm_up:
                    take_turn(run.system.name)
                    run.round = number
                    for workload in workloads:
                        self._run_round(workload, run)

    def _run_round(self, workload: Workload, run: Run) -> None:
        label = f"round {run.round} of {workload.rounds}" if run.round else "warm-up"
        self._console.step(f"{workload.name} on {run.system.name}, {label}")
        series = self._results[workload][run.system.name].series
        with nullcontext() if workload.setup else run:
            for measurement in self._call(workload.measure, run):
                self._console.step(f"  {measurement.name}: {report.number(measurement.result)}")
                if run.round:
                    series.setdefault(measurement.name, []).append(measurement)
        assert series or not run.round, "the workload measured nothing"

    def _systems(self, workload: Workload) -> list[System]:
        systems = [SYSTEMS[name] for name in self._options.systems or workload.systems]
        if any(system.is_kafka for system in systems) and not kafka_home():
            if self._options.systems:
                raise SystemExit("--systems: KAFKA_HOME is not set")
            print("!! SKIPPED the comparison with Apache Kafka: KAFKA_HOME is not set", flush=True)
            systems = [system for system in systems if not system.is_kafka]
        targets = {SYSTEMS[name].target for name in workload.systems}.union(workload.other_targets)
        if unsupported := [system.name for system in systems if system.target not in targets]:
            raise Skipped(f"cannot run on {', '.join(unsupported)}")
        if self._options.baseline:
            if systems[-1].target != "processes":
                raise SystemExit(f"--baseline: the last system cannot be {systems[-1].name}")
            systems.insert(-1, replace(systems[-1], name="baseline", baseline=self._options.baseline))
        return systems

    def _call(self, function: Callable[..., Any], run: Run) -> Any:
        given = vars(self._options)
        return function(run, **{name: given[name] for name in parameters_of(function) if name in given})
