#!/usr/bin/env bash
# Runs the simulator's scenarios on an incremental build: tests/scenarios.sh [--features mutants] [NAME]
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export OUTER_RUSTC_WRAPPER=${RUSTC_WRAPPER:-} RUSTC_WRAPPER=$PWD/tests/rustc.sh
exec deploy/cargo.sh test --profile quick --package ottla-sim --test scenarios "$@"
