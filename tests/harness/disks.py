"""Small file systems for disk-full and power-loss tests. Requires a private mount namespace."""

import errno
import fcntl
import os
import struct
import subprocess
from pathlib import Path

from harness.scenario import Skipped

_MIB = 1 << 20
_LAST_MIB = 4
#: The `EXT4_IOC_SHUTDOWN` ioctl, and its flag to skip flushing the journal.
_SHUTDOWN, _NO_LOG_FLUSH = 0x8004587D, 2

#: Keeps the reserves of free space at 64 and 32 MiB. By default they shrink with a small volume.
LARGE_VOLUME_RESERVES = {"ottla.produce.free.bytes.min": str(64 << 20)}


class SmallDisk:
    """An image on a loop device. By default it has ext4, or is a tmpfs if loop devices are unavailable.

    The kernel unmounts it and frees the loop device when the test's mount namespace is destroyed.
    """

    def __init__(self, workspace: Path, name: str, mib: int, file_system: str | None = None) -> None:
        self.path = workspace / name
        self.path.mkdir()
        self._image = workspace / f"{name}.img"
        with self._image.open("wb") as file:
            file.truncate(mib * _MIB)
        mkfs = ("mkfs.ext4", "-m", "0") if file_system in (None, "ext4") else (f"mkfs.{file_system}",)
        error = _run(*mkfs, "-q", str(self._image)) or self._mount()
        self.kind = f"{file_system or 'ext4'} on a loop device"
        if error is not None and file_system is not None:
            raise Skipped(f"cannot mount {file_system}: {error}")
        if error is not None:
            self.kind = "tmpfs"
            tmpfs_error = _run("mount", "-t", "tmpfs", "-o", f"size={mib}m", "none", str(self.path))
            if tmpfs_error is not None:
                raise Skipped(f"cannot mount a file system: {error}; {tmpfs_error}")
        self._filler = self.path / "filler"

    @property
    def free_bytes(self) -> int:
        """Free space available to unprivileged users."""
        found = os.statvfs(self.path)
        return found.f_bavail * found.f_frsize

    def fill(self, leave_mib: int = 0) -> None:
        """Fills the file system until only `leave_mib` MiB are free."""
        with self._filler.open("ab") as file:
            # Allocate most of the space with fallocate, which is faster than writing it.
            length = self.free_bytes - (leave_mib or _LAST_MIB) * _MIB
            if length > 0:
                os.posix_fallocate(file.fileno(), file.tell(), length)
            if not leave_mib:
                os.lseek(file.fileno(), 0, os.SEEK_END)
                self._write_until_full(file.fileno())

    def release(self) -> None:
        """Frees the space taken by `fill`."""
        self._filler.unlink(missing_ok=True)

    def cut_power(self) -> None:
        """Simulates a power loss by shutting down the file system, which discards unsynced data.

        Kill the node first, because its open files start returning errors.
        """
        if self.kind == "tmpfs":
            raise Skipped("cannot simulate a power loss on tmpfs")
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, _SHUTDOWN, struct.pack("I", _NO_LOG_FLUSH))
        finally:
            os.close(directory)

    def lose_unwritten(self) -> None:
        """Remounts with only what has reached the device, as after a power loss. Kill the node first.

        Unlike `cut_power`, this needs no support from the file system.
        """
        device = subprocess.check_output(["findmnt", "--noheadings", "--output=SOURCE", self.path], text=True)
        counters = Path("/sys/block", Path(device.strip()).name, "stat")
        copy = self._image.with_suffix(".copy")
        while True:
            before = counters.read_text()
            subprocess.run(["cp", "--sparse=always", self._image, copy], check=True)
            requests_in_flight = int(before.split()[8])
            if not requests_in_flight and counters.read_text() == before:
                break
        copy.rename(self._image)
        self.restore_power()

    def is_dead(self) -> bool:
        """Returns whether writes to the file system fail."""
        try:
            (self.path / "probe").touch()
        except OSError:
            return True
        return False

    def restore_power(self) -> None:
        """Remounts the image, which replays the file system's journal."""
        failed = _run("umount", str(self.path)) or self._mount()
        if failed is not None:
            raise RuntimeError(f"cannot remount {self.path} after the power loss: {failed}")

    def _mount(self) -> str | None:
        return _run("mount", "-o", "loop", str(self._image), str(self.path))

    @staticmethod
    def _write_until_full(file: int) -> None:
        size = _MIB
        while size:
            try:
                os.write(file, b"\0" * size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size //= 2


def _run(*command: str) -> str | None:
    """Runs a command and returns its error message, or None on success."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    except FileNotFoundError:
        return f"{command[0]} is missing"
    return (done.stderr.strip() or f"{command[0]}: exit {done.returncode}") if done.returncode else None
