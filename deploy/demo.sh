#!/usr/bin/env bash
# Demonstrates failover; requires Linux and rustup: bash deploy/demo.sh
#
# Installs dependencies, builds Ottla and streams 336,776 records through three nodes, while `ottla chaos` kills a
# leader, kills the active controller and stops a leader. Arguments are passed to `ottla chaos`, for example `-o json`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=deploy/prepare.sh
. deploy/prepare.sh

say() { printf '\n==> %s\n' "$*"; }

say "1/3 installing dependencies"
prepare_build python3 python3-venv
# Python's packages are downloaded during the build.
tests/python.sh --version &
python_setup=$!

say "2/3 building into $CARGO_TARGET_DIR"
cargo build --locked --profile quick --package ottla
wait "$python_setup"

say "3/3 streaming the flights data set"
exec "$CARGO_TARGET_DIR/quick/ottla" chaos --faults kill:leader,kill:controller,stop:leader --seed 1 --hold 3s --duration 32s \
    --report "$CARGO_TARGET_DIR/ottla-chaos.html" --wait-for-exit --show-output "$@" -- tests/python.sh -m examples.flights
