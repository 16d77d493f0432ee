"""Provides the binaries of earlier releases, which the current build must be able to follow."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.local import cache_directory

PREVIOUS = "0.5.0"
#: The last commit of each release. Earlier ones with its version write other files.
_COMMITS = {"0.4.0": "a2ad42d39bd7f7debc53f6f8595af8be321ba471", "0.5.0": "bf0857c9e4a5642d0d55d12bc4329878b13ba524"}
_ROOT = Path(__file__).resolve().parents[3]


def release_binary(current: Path, version: str = PREVIOUS) -> Path:
    """Returns OTTLA_OLD_BINARY, or else a build of that release, which is cached."""
    if override := os.environ.get("OTTLA_OLD_BINARY"):
        return Path(override).absolute()
    commit = _release_commit(version)
    if _git("diff", "--quiet", commit, "--", "crates", "proto", "Cargo.lock") is not None:
        return current
    binary = cache_directory() / "releases" / commit / "ottla"
    if not binary.exists():
        _build(commit, binary)
    return binary


def _release_commit(version: str) -> str:
    if _git("cat-file", "-e", _COMMITS[version]) is None:
        pytest.skip(f"!! NO UPGRADE WAS TESTED: needs the git history with version {version}, or OTTLA_OLD_BINARY")
    return _COMMITS[version]


def _build(commit: str, binary: Path) -> None:
    # A target directory of its own keeps the binary under test from being overwritten.
    source, target = binary.with_name("source"), binary.with_name("target")
    source.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(["git", "archive", commit], cwd=_ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    command = ["bash", "deploy/cargo.sh", "build", "--profile", "quick", "-p", "ottla"]
    subprocess.run(command, cwd=source, env={**os.environ, "CARGO_TARGET_DIR": str(target)}, check=True)
    (target / "quick/ottla").rename(binary)
    shutil.rmtree(source)
    shutil.rmtree(target)


def _git(*arguments: str) -> str | None:
    """Returns the output of a git command, or None if it fails."""
    if shutil.which("git") is None:
        return None
    done = subprocess.run(["git", *arguments], cwd=_ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip() if done.returncode == 0 else None
