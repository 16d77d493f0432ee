"""Checks that a node refuses to start, and changes nothing on disk (guarantee `no-unrequested-deletion`)."""

from pathlib import Path

from harness.ottla import OttlaProcesses


def snapshot(directory: Path) -> dict[Path, tuple[int, bytes | None]]:
    """Returns the modification time and content of everything in a directory."""
    paths = [directory, *directory.rglob("*")] if directory.exists() else []
    return {path: (path.stat().st_mtime_ns, path.read_bytes() if path.is_file() else None) for path in paths}


def assert_refused(cluster: OttlaProcesses, node: int, reason: str, changes: dict[str, str] | None = None) -> None:
    """Starts a stopped node with changed properties. It must exit and log `reason`."""
    before = snapshot(cluster.data_dir(node))
    process, log = cluster.start_with_changes(node, changes or {})
    try:
        assert process.wait(30) in (1, 3), log.read_text()
    finally:
        process.signal(9)
    assert snapshot(cluster.data_dir(node)) == before
    assert reason in log.read_text()
