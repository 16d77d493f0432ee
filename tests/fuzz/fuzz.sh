#!/usr/bin/env bash
# Fuzzes one target: tests/fuzz/fuzz.sh TARGET [MINUTES] [libFuzzer option...]. 0 minutes means no time limit.
# The corpus and any failing inputs are kept in a cache directory outside the repository.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

target=${1:?usage: fuzz.sh TARGET [MINUTES] [OPTION...]}
minutes=${2:-0}
shift $(($# < 2 ? $# : 2))
cache=${OTTLA_FUZZ_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ottla-fuzz}
# Use a separate target directory, because the compiler and its flags differ from the main build.
export CARGO_TARGET_DIR=$cache/target CARGO_PROFILE_RELEASE_DEBUG=1
mkdir -p "$cache/corpus/$target" "$cache/found/$target" "regressions/$target"

cargo +nightly run --quiet --release --bin seeds -- "$cache/corpus"
# No sanitizer: the decoders have no `unsafe` code, and it would interfere with the counting allocator.
cargo +nightly fuzz build --fuzz-dir . --sanitizer none --features libfuzzer "$target"
exec "$CARGO_TARGET_DIR/x86_64-unknown-linux-gnu/release/$target" \
    "$cache/corpus/$target" "regressions/$target" -artifact_prefix="$cache/found/$target/" \
    -max_total_time=$((minutes * 60)) -timeout=10 -rss_limit_mb=3000 -max_len=65536 -print_final_stats=1 "$@"
