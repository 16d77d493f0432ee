#!/usr/bin/env bash
# Ottla at work, on Linux with rustup's Rust: bash deploy/demo.sh
#
# Installs what is missing, builds, starts three `ottla server` processes, and sends the 336,776 flights of
# tests/flights through them while one broker is killed, the active controller is killed and another node is stopped.
# Arguments go to the main job: `bash deploy/demo.sh --duration 30`, `--target compose`.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
# shellcheck source=deploy/prepare.sh
. deploy/prepare.sh

say() { printf '\n==> %s\n' "$*"; }

say "1/3 installing what is missing"
prepare_build python3 python3-venv
case " $* " in *compose*)
    install_packages debootstrap ;;
esac
tests/python.sh --version

say "2/3 building into $CARGO_TARGET_DIR"
cargo build --locked --release --package ottla --package ottla-verifier

say "3/3 the main job"
exec tests/python.sh -m flights --binary "$CARGO_TARGET_DIR/release/ottla" "$@"
