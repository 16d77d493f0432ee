#!/usr/bin/env bash
# Btrfs on Linux 7.3 (btrfs-progs 6.2, default options): after a power loss, a rename can survive although an earlier creation in
# the same directory does not. It takes a sync of the directory before both, and a sync of an unrelated file after them. POSIX allows
# that; ext4 and XFS kept both changes. Needs root, loop devices, and Debian's btrfs-progs, e2fsprogs and xfsprogs.
# Output seen: "ext4: created renamed", "xfs: created renamed", "btrfs: renamed". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'umount --quiet "$directory/mount" || true; rm -rf "$directory"' EXIT
cd "$directory"
mkdir mount

names_after_power_loss() {
    rm -f disk copy
    truncate --size=320M disk
    "mkfs.$1" -q disk >/dev/null
    mount -o loop disk mount
    mkdir mount/log
    touch mount/unrelated
    sync --file-system mount
    touch mount/log/original
    sync mount/log
    touch mount/log/created
    mv mount/log/original mount/log/renamed
    echo data >mount/unrelated
    sync mount/unrelated
    # The copy has what has reached the device, and nothing of the file system's memory.
    cp --sparse=always disk copy
    umount mount
    mount -o loop copy mount
    echo "$1:" "$(cd mount/log && echo *)"
    umount mount
}

uname --kernel-release
seen=$(for kind in ext4 xfs btrfs; do names_after_power_loss $kind; done)
echo "$seen"
[ "$seen" = $'ext4: created renamed\nxfs: created renamed\nbtrfs: renamed' ]
