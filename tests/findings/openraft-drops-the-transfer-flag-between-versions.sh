#!/usr/bin/env bash
# openraft 0.10.0-alpha.37 and 0.10.2: a vote request that is part of a leadership transfer decodes without an error in the other
# version, as an ordinary request. The field was renamed and has a default in both, so in a mixed quorum the lease refuses the successor.
# Output seen: "old to new: false, new to old: false". The script fails if that changes.
set -euo pipefail
directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
# Cargo takes the two versions as compatible, so each needs a package of its own.
for version in 0.10.0-alpha.37 0.10.2; do
    cargo init --quiet --vcs none --name finding "$directory/$version"
    cd "$directory/$version"
    cat >>Cargo.toml <<TOML
openraft = { version = "=$version", default-features = false, features = ["serde", "tokio-rt"] }
openraft-rt = "=$version"
openraft-rt-tokio = "=$version"
openraft-macros = "=$version"
serde_json = "1"
[profile.dev]
debug = false
TOML
    field=leadership_transfer value=true is_set=''
    [ "$version" != 0.10.2 ] || field=leadership_transfer_from value='Some(Vote::new_committed(3, 1))' is_set='.is_some()'
    cat >src/main.rs <<RUST
use openraft::{Vote, raft::VoteRequest};

openraft::declare_raft_types!(pub Types);

fn main() {
    if let Some(text) = std::env::args().nth(1) {
        let request: VoteRequest<Types> = serde_json::from_str(&text).unwrap();
        println!("{}", request.$field$is_set);
    } else {
        let mut request = VoteRequest::<Types>::new(Vote::new(4, 2), None);
        request.$field = $value;
        println!("{}", serde_json::to_string(&request).unwrap());
    }
}
RUST
    CARGO_TARGET_DIR=$directory/target cargo build --quiet
    cp "$directory/target/debug/finding" "$directory/$version.bin"
done
old=$directory/0.10.0-alpha.37.bin new=$directory/0.10.2.bin
[ "$("$old" "$("$old")")" = true ] && [ "$("$new" "$("$new")")" = true ] || exit 1
seen="old to new: $("$new" "$("$old")"), new to old: $("$old" "$("$new")")"
echo "$seen"
[ "$seen" = "old to new: false, new to old: false" ]
