"""Checks that the catalogue, the mutants crate and the documentation list the same mutants."""

import json
import re
import shlex
import tempfile
from pathlib import Path

import pytest

from faults.mutants import page, simulation
from faults.mutants.catalogue import MUTANTS

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "tests/faults/mutants/README.md"


class TestLists:
    def test_every_mutant_in_the_code_is_in_the_catalogue(self) -> None:
        planted = re.findall(r"(?m)^    (\w+),$", (ROOT / "crates/common/mutants/src/lib.rs").read_text())
        # No running cluster has the mutants of the model checker and of the judge of `ottla chaos`.
        tests = ["tests/crates/model/tests/mutants.rs", "crates/tools/chaos/src/judge/tests/mutants.rs"]
        others = {name for test in tests for name in re.findall(r"Mutant::(\w+)", (ROOT / test).read_text())}
        assert [mutant.name for mutant in MUTANTS] == [name for name in planted if name not in others]

    def test_the_documentation_has_a_row_for_every_mutant(self) -> None:
        lines = re.findall(r"^\| ([A-Z]\w+) \|.*$", PAGE.read_text(), re.MULTILINE)
        assert [mutant.name for mutant in MUTANTS] == lines

    def test_an_update_of_the_mutants_page_changes_only_the_given_cells(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "page.md"
            path.write_text(PAGE.read_text())
            page.update(path, {}, {})
            assert path.read_text() == PAGE.read_text()
            page.update(path, {"TruncateToOwnHighWatermark": "here"}, {})
            page.update(path, {}, {"TruncateToOwnHighWatermark": "there"})
            assert f"| TruncateToOwnHighWatermark | {MUTANTS[3].what} | here | there |" in path.read_text()


def _simulator(code: int, *results: tuple[str, str | None]) -> list[str]:
    """Returns a fake simulator command that prints (mutant, detected by) results and exits with `code`."""
    lines = [
        json.dumps({"mutant": name, "caught_by": by, "says": by, "seeds": 1, "events": 1, "seconds": 1.0})
        for name, by in results
    ]
    return ["sh", "-c", f"printf '%s\\n' {shlex.join(lines)}; exit {code}"]


class TestSimulation:
    def test_simulator_results_that_include_a_run_without_a_mutant_are_accepted(self) -> None:
        caught = ("AckBeforeReplication", "acked-records-survive")
        found = list(simulation.results(_simulator(0, caught, ("none", None))))
        assert [result.good for result in found] == [True, True]
        found = list(simulation.results(_simulator(1, ("AckBeforeReplication", None), ("none", None))))
        assert [result.good for result in found] == [False, True]

    def test_an_early_exit_or_a_contradictory_exit_code_raises(self) -> None:
        caught = ("AckBeforeReplication", "acked-records-survive")
        for command in (
            _simulator(0, caught), _simulator(101, caught, ("none", None)),
            _simulator(0, ("AckBeforeReplication", None), ("none", None)), ["false"],
        ):
            with pytest.raises(simulation.SimulatorError):
                list(simulation.results(command))
