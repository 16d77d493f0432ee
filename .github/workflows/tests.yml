# Runs the quick tier of the tests. release.yml calls this for a tag.
name: tests

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions: {}

concurrency:
  group: tests-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  quick:
    runs-on: ubuntu-24.04
    container:
      # Lints and the instruction counts in docs/internals/costs.tsv depend on the compiler.
      image: rust:1.100-bookworm
      # The tests of faults create namespaces and mount file systems.
      options: --privileged --init
    timeout-minutes: 90
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # The clone belongs to the runner's user, and the container runs as root.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - uses: actions/cache@v6
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/ottla-rocksdb-*
            ~/.cache/ottla-target
            ~/.cache/ottla-tests/venv-*
          key: tests-${{ hashFiles('.github/workflows/tests.yml', 'Cargo.*', 'deploy/prepare.sh', 'deploy/rocksdb/*', 'tests/requirements*.txt') }}
      - run: bash tests/run.sh lint
      - run: bash tests/run.sh
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ github.run_attempt }}
          path: ~/.cache/ottla-tests/runs/**/node-*.log
          retention-days: 7
