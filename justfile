# Common development tasks. CI runs the same commands.

export CARGO_TARGET_DIR := env("CARGO_TARGET_DIR", env("XDG_CACHE_HOME", env("HOME") / ".cache") / "ottla-target")

# The cargo profile of tests. Benchmarks and long searches use `release`.
profile := env("OTTLA_CARGO_PROFILE", "quick")
cargo := "deploy/cargo.sh"
compose := `docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose` + " -f deploy/docker-compose.yml"

default:
    @just --list

# Builds the binary, puts it into an image and starts three nodes.
up:
    deploy/up.sh

# Stops the three nodes and removes their data.
down:
    {{ compose }} down --volumes

# Builds the archive, the wheel and the image of a release.
dist *ARGUMENTS:
    deploy/dist.sh {{ ARGUMENTS }}

# Runs the unit, scenario and property tests.
test:
    bash tests/run.sh unit

# Checks formatting, clippy, ruff, rustdoc, crate dependencies and the generated documentation.
lint:
    bash tests/run.sh --full lint

# Applies automatic clippy and formatting fixes, and regenerates the configuration reference.
fix:
    {{ cargo }} clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    {{ cargo }} fmt --all
    {{ cargo }} xtask docs

# Writes docs/reference/configuration.md and the documentation of the crates.
docs:
    {{ cargo }} xtask docs
    {{ cargo }} doc --workspace --no-deps

# Runs the quick test tier, as CI does; `just ci --full` runs everything.
ci *ARGUMENTS:
    .ci/run {{ ARGUMENTS }}

# Runs benchmarks beside the Apache Kafka in KAFKA_HOME or a `--baseline BINARY`; `--list` names them (docs/reference/benchmarks.md).
bench *ARGUMENTS:
    {{ cargo }} build --release --package ottla
    tests/python.sh -m bench {{ ARGUMENTS }}

# Compares the hot paths' instruction counts in both cargo profiles with their tables; --write updates the tables.
costs *ARGUMENTS:
    # Not incrementally, because that inlines less.
    bash -c '. deploy/prepare.sh && prepare_build && cargo run --profile quick --package ottla-costs -- count docs/internals/costs-quick.tsv {{ ARGUMENTS }}'
    {{ cargo }} run --release --package ottla-costs -- count {{ ARGUMENTS }}

# Checks a recorded history for lost, duplicated or reordered records (crates/tools/verifier/README.md).
verify HISTORY:
    {{ cargo }} run --profile {{ profile }} --package ottla-verifier -- {{ HISTORY }}

# Runs `ottla chaos` with foreign clients and the faults that need root.
chaos MINUTES="10" *ARGUMENTS="":
    {{ cargo }} build --profile {{ profile }} --package ottla --package ottla-verifier
    tests/python.sh -m faults.chaos --minutes {{ MINUTES }} {{ ARGUMENTS }}

# Simulates ROUNDS simultaneous power failures of three nodes that acknowledge without fsync.
power ROUNDS="20" *ARGUMENTS="":
    {{ cargo }} build --profile {{ profile }} --package ottla
    tests/python.sh -m faults.chaos.power --rounds {{ ROUNDS }} {{ ARGUMENTS }}

# Runs the simulator's scenarios, or those whose name contains NAME.
scenario *NAME:
    tests/scenarios.sh {{ NAME }}

# Replays one simulation seed.
sim SEED:
    {{ cargo }} run --profile {{ profile }} --package ottla-sim -- replay {{ SEED }}

# Runs the simulator with random seeds for MINUTES.
sim-hunt MINUTES:
    {{ cargo }} run --release --package ottla-sim -- hunt {{ MINUTES }}

# Model-checks the replication of one partition, for example `just model ack --crashes 1`.
model *BOUNDS:
    {{ cargo }} run --release --package ottla-model -- {{ BOUNDS }}

# Checks that the tests detect each injected bug (tests/faults/mutants/README.md).
mutants *ARGUMENTS:
    {{ cargo }} build --profile {{ profile }} --package ottla-verifier
    tests/python.sh -m faults.mutants {{ ARGUMENTS }}

# Fuzzes one decoder until Ctrl-C or for MINUTES; needs cargo-fuzz and nightly Rust.
fuzz TARGET MINUTES="0":
    tests/fuzz/fuzz.sh {{ TARGET }} {{ MINUTES }}

# Runs the fuzz targets on stable Rust with seeds, mutated seeds and regression inputs.
fuzz-corpus:
    {{ cargo }} test --locked --package ottla-fuzz
