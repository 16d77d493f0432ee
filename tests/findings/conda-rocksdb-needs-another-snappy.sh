#!/usr/bin/env bash
# conda-forge rocksdb 11.8.1, crate librocksdb-sys 0.19.0+11.8.1.
#
# Both are the same RocksDB version, yet ROCKSDB_STATIC with the crate's `snappy` feature does not link. conda's
# librocksdb.a calls a two-argument snappy::Compress. The crate's Snappy has a default third argument in its place.
#
# Seen: undefined: snappy::Compress(snappy::Source*, snappy::Sink*)
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
micromamba create --yes --quiet --prefix ./env --channel conda-forge 'rocksdb=11.8.1=*default'
cargo init --quiet --lib --vcs none probe
echo 'librocksdb-sys = "=0.19.0"' >>probe/Cargo.toml
cargo vendor --quiet --manifest-path probe/Cargo.toml vendor >/dev/null
crate=vendor/librocksdb-sys
c++ -c -I$crate -I$crate/snappy $crate/snappy/snappy{,-sinksource}.cc
symbols() { nm --demangle --format=just-symbols "$@" 2>/dev/null | grep '^snappy::' | sort --unique; }
missing=$(comm -23 <(symbols --undefined-only env/lib/librocksdb.a) <(symbols --defined-only ./*.o))
echo "undefined: $missing"
[ "$missing" = 'snappy::Compress(snappy::Source*, snappy::Sink*)' ]
