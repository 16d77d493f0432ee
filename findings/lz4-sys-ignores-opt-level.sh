#!/usr/bin/env bash
# lz4-sys 1.11.1 compiles its C sources with -O3 whatever the cargo profile says.
# So a profile cannot make its build faster, or its code smaller.
# Output seen: with opt-level 0, the C compiler gets -O3. The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --vcs none --name finding
echo 'lz4-sys = "=1.11.1"' >>Cargo.toml
echo 'use lz4_sys as _; fn main() {}' >src/main.rs
cat >logging-cc <<CC
#!/bin/sh
echo "\$*" >>"$directory/calls"
exec cc "\$@"
CC
chmod +x logging-cc
CC=$directory/logging-cc CARGO_PROFILE_DEV_OPT_LEVEL=0 CARGO_TARGET_DIR=target cargo build --quiet
level=$(grep 'lz4\.c' calls | grep --only-matching -- '-O[0-9sz]' | tail --lines=1)
echo "with opt-level 0, the C compiler gets $level"
[ "$level" = -O3 ]
