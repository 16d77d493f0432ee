"""Installs programs from conda-forge into the tests' cache directory."""

import fcntl
import hashlib
import shutil
import subprocess
from pathlib import Path

from harness.local import cache_directory
from harness.scenario import Skipped


def install(name: str, packages: tuple[str, ...], consequence: str) -> Path:
    """Returns the directory of the programs, which the first call installs. Raises `Skipped` if it cannot."""
    prefix = cache_directory() / f"{name}-{hashlib.sha256(str(packages).encode()).hexdigest()[:16]}"
    with (cache_directory() / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (prefix / "complete").exists():
            conda = next(filter(None, map(shutil.which, ("micromamba", "mamba", "conda"))), None)
            if conda is None:
                raise Skipped(f"{consequence}: installing {name} needs micromamba, mamba or conda")
            shutil.rmtree(prefix, ignore_errors=True)
            options = ["--yes", "--quiet", "--prefix", prefix, "--override-channels", "--channel", "conda-forge"]
            done = subprocess.run([conda, "create", *options, *packages], capture_output=True, text=True, check=False)
            if done.returncode:
                raise Skipped(f"{consequence}: cannot install {name}: {done.stderr[-300:]}")
            (prefix / "complete").touch()
    return prefix / "bin"
