#!/usr/bin/env bash
# Runs cargo with the target directory and the RocksDB that all scripts share: deploy/cargo.sh test -p ottla-storage
set -euo pipefail
# shellcheck source=deploy/prepare.sh
. "$(dirname "${BASH_SOURCE[0]}")/prepare.sh"
prepare_build
exec cargo "$@"
