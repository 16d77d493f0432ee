"""Provides the binaries of earlier releases, which the current build must be able to follow."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from harness.local import cache_directory

PREVIOUS = "0.5.0"
#: The last commit of each release. Earlier ones with its version write other files.
COMMITS = {
    "0.1.0": "23c35bf596c6427ef1254869d8a0d2f48f592832",
    "0.2.0": "f5922fb41caf720302d2a8fc19eb2b000bc842e5",
    # Not a release. It runs at level 2, but writes the journal of level 1.
    "0.3.0-dev": "b5ba713472ecd800ac63ce645c23bfd76a579e23",
    "0.3.0": "948c865846561ad5f709b131976046f27360321b",
    "0.4.0": "a2ad42d39bd7f7debc53f6f8595af8be321ba471",
    "0.5.0": "bf0857c9e4a5642d0d55d12bc4329878b13ba524",
}
_ROOT = Path(__file__).resolve().parents[2]


def release_binary(current: Path, version: str = PREVIOUS) -> Path:
    """Returns the binary of a release for a test, which is skipped if there is none."""
    commit = COMMITS[version]
    if provided := _provided(commit):
        return provided
    if _git("cat-file", "-e", commit) is None:
        pytest.skip(f"!! NO UPGRADE WAS TESTED: needs the git history with version {version}, or OTTLA_OLD_BINARIES")
    if _git("diff", "--quiet", commit, "--", "crates", "proto", "Cargo.lock") is not None:
        return current
    return commit_binary(commit)


def commit_binary(commit: str) -> Path:
    """Returns the binary of a commit from OTTLA_OLD_BINARIES, or else a build, which is cached."""
    if provided := _provided(commit):
        return provided
    binary = cache_directory() / "releases" / commit / "ottla"
    if not binary.exists():
        _build(commit, binary)
    return binary


def _provided(commit: str) -> Path | None:
    """Returns `ottla-COMMIT`, with eight digits of the commit, in the directory OTTLA_OLD_BINARIES if that is set."""
    directory = os.environ.get("OTTLA_OLD_BINARIES")
    return Path(directory, f"ottla-{commit[:8]}").absolute() if directory else None


def _build(commit: str, binary: Path) -> None:
    # A target directory of its own keeps the binary under test from being overwritten.
    source, target = binary.with_name("source"), binary.with_name("target")
    source.mkdir(parents=True, exist_ok=True)
    archive = subprocess.run(["git", "archive", commit], cwd=_ROOT, stdout=subprocess.PIPE, check=True).stdout
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    profile = "quick" if "[profile.quick]" in (source / "Cargo.toml").read_text() else "release"
    command = ["bash", "deploy/cargo.sh", "build", "--profile", profile, "-p", "ottla"]
    subprocess.run(command, cwd=source, env={**os.environ, "CARGO_TARGET_DIR": str(target)}, check=True)
    (target / profile / "ottla").rename(binary)
    shutil.rmtree(source)
    shutil.rmtree(target)


def _git(*arguments: str) -> str | None:
    """Returns the output of a git command, or None if it fails."""
    if shutil.which("git") is None:
        return None
    done = subprocess.run(["git", *arguments], cwd=_ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip() if done.returncode == 0 else None
