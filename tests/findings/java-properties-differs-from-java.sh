#!/usr/bin/env bash
# The Rust crate java-properties 2.0.0 reads three valid files differently from java.util.Properties: it unescapes
# comments and so rejects one that contains a Windows path, it rejects an escaped surrogate pair, and it silently drops
# a last line that ends in a backslash.
# Seen: comment: error; surrogate pair: error; trailing backslash: {}
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init --quiet --vcs none --name finding
cargo add --quiet java-properties@=2.0.0
cat >src/main.rs <<'RS'
fn main() {
    let read = |text: &str| java_properties::read(text.as_bytes());
    assert!(read("# C:\\users\na=b\n").is_err());
    assert!(read("a=\\ud83d\\ude00\n").is_err());
    assert!(read("a=b\\").unwrap().is_empty());
    println!("comment: error; surrogate pair: error; trailing backslash: {{}}");
}
RS
cargo run --quiet
