#!/usr/bin/env bash
# XFS on Linux 7.3 (xfsprogs 6.1, coreutils 9.1, default options): on a full disk, an append within a range that fallocate has reserved
# fails if the file was copied with a plain `cp` meanwhile. The copy shares the last block, which a write must then replace.
# ext4 keeps the reservation. Needs root, loop devices, and Debian's e2fsprogs and xfsprogs.
# Output seen: "ext4 copied: written", "xfs untouched: written", "xfs copied: No space left on device". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'umount --quiet "$directory/mount" || true; rm -rf "$directory"' EXIT
cd "$directory"
mkdir mount

append_on_full_disk() {
    rm -f disk
    truncate --size=320M disk
    "mkfs.$1" -q disk >/dev/null
    mount -o loop disk mount
    head --bytes=1000 /dev/zero >mount/log
    fallocate --keep-size --length=256K mount/log
    [ "$2" = untouched ] || cp mount/log mount/copy
    for size in 1M 4K; do dd if=/dev/zero bs=$size >>mount/filler 2>/dev/null || sync --file-system mount; done
    result=$( (echo record >>mount/log && sync mount/log && echo written) 2>&1) || true
    echo "$1 $2: ${result##*: }"
    umount mount
}

uname --kernel-release
seen=$(append_on_full_disk ext4 copied && append_on_full_disk xfs untouched && append_on_full_disk xfs copied)
echo "$seen"
[ "$seen" = $'ext4 copied: written\nxfs untouched: written\nxfs copied: No space left on device' ]
