#!/usr/bin/env bash
# base2histogram 0.2.4, which openraft 0.10.0-alpha.37 always uses: the first histogram builds the lookup tables of all bucket widths,
# although it uses one. They stay for the life of the process.
# Output seen: the first histogram takes 25 MiB, the second 0 MiB. The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
cargo init --quiet --vcs none --name finding
echo 'base2histogram = "=0.2.4"' >>Cargo.toml
cat >src/main.rs <<'RUST'
fn anonymous_mib() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

fn main() {
    let [first, second] = [(); 2].map(|()| {
        let before = anonymous_mib();
        base2histogram::Histogram::<()>::new().record(1);
        anonymous_mib() - before
    });
    println!("the first histogram takes {first} MiB, the second {second} MiB");
    assert!(first >= 20 && second <= 1);
}
RUST
CARGO_TARGET_DIR=target cargo run --quiet
