#!/usr/bin/env bash
# The Rust crate protox 0.10.0, with prost-reflect 0.16.5, follows only one `import public`. Public imports are transitive in
# Protobuf, so a file that was moved twice, with a forwarding file left each time, is valid but does not compile.
# Seen: one forwarding file: ok; two: name 'A' is not defined
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
cargo init --quiet --vcs none --name finding
cargo add --quiet protox@=0.10.0 prost-reflect@=0.16.5
echo 'message A {}' >a.proto
echo 'import public "a.proto";' >b.proto
echo 'import public "b.proto";' >c.proto
echo 'import "b.proto"; message M { optional A a = 1; }' >one.proto
echo 'import "c.proto"; message M { optional A a = 1; }' >two.proto
cat >src/main.rs <<'RS'
fn main() {
    protox::compile(["one.proto"], ["."]).unwrap();
    let error = protox::compile(["two.proto"], ["."]).unwrap_err();
    assert!(error.to_string().contains("is not defined"), "{error}");
    println!("one forwarding file: ok; two: name 'A' is not defined");
}
RS
cargo run --quiet
