#!/usr/bin/env bash
# Runs cargo with the target directory and the RocksDB that all scripts share: deploy/cargo.sh test -p ottla-storage
set -euo pipefail
# shellcheck source=deploy/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"
prepare_build
# An edit then recompiles a few modules instead of whole crates. Cargo keeps this build of our crates beside the demo's.
export CARGO_PROFILE_QUICK_INCREMENTAL=true CARGO_PROFILE_QUICK_CODEGEN_UNITS=256
exec cargo "$@"
