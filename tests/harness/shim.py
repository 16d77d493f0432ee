"""Injects disk errors, disk delays and wall clock jumps into a node by preloading `shim.c`."""

import os
import shutil
import subprocess
from pathlib import Path

from harness.ottla import Launch
from harness.scenario import Skipped

_SOURCE = Path(__file__).with_name("shim.c")


class Shim:
    """Controls the faults injected under one directory of one node. `plan` starts them and `clear` stops them."""

    def __init__(self, workspace: Path, below: Path) -> None:
        compiler = shutil.which("cc") or shutil.which("gcc")
        if compiler is None:
            raise Skipped("no C compiler for the preloaded shim: apt-get install build-essential")
        library = workspace / "shim.so"
        if not library.exists():
            command = [compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(_SOURCE), "-ldl"]
            subprocess.run(command, check=True)
        self._plan = workspace / f"plan-{below.name}"
        self._hits = Path(f"{self._plan}.hits")
        #: Launch options that preload the shim into the node.
        self.launch = Launch(env={
            "LD_PRELOAD": str(library), "FAULTS_DIRECTORY": str(below.absolute()), "FAULTS_PLAN": str(self._plan),
        })

    def slow_disk(self, latency_us: int, per_second: int) -> Launch:
        """Returns launch options that slow down every sync instead of following a plan."""
        return Launch(env={"LD_PRELOAD": self.launch.env["LD_PRELOAD"], "FAULTS_SYNC": f"{latency_us} {per_second}"})

    def plan(self, words: str) -> None:
        """Activates faults, such as "write-eio" or "at=/log/ sync-delay=300". `shim.c` lists the words."""
        complete = self._plan.with_suffix(".new")
        complete.write_text(words)
        os.rename(complete, self._plan)

    def clear(self) -> None:
        """Removes all faults and releases delayed calls."""
        self._plan.unlink(missing_ok=True)

    def hits(self, containing: str = "") -> int:
        """Returns the number of faults injected on paths that contain `containing`."""
        if not self._hits.exists():
            return 0
        return sum(containing in line for line in self._hits.read_text().splitlines())
