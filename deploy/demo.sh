#!/usr/bin/env bash
# Demonstrates failover; requires Linux and rustup: bash deploy/demo.sh
#
# Installs dependencies, builds Ottla and streams 336,776 records through three nodes, while killing a broker, killing
# the active controller and stopping another node. Arguments are passed to tests/examples/flights, for example
# `--duration 30` or `--target compose`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=deploy/prepare.sh
. deploy/prepare.sh

say() { printf '\n==> %s\n' "$*"; }

say "1/3 installing dependencies"
prepare_build python3 python3-venv
case " $* " in *compose*)
    install_packages debootstrap ;;
esac
tests/python.sh --version

say "2/3 building into $CARGO_TARGET_DIR"
cargo build --locked --profile quick --package ottla --package ottla-verifier

say "3/3 streaming the flights data set"
exec tests/python.sh -m examples.flights --binary "$CARGO_TARGET_DIR/quick/ottla" "$@"
