# The table of contents of what can be done with this tree; CI runs the same lines.

export CARGO_TARGET_DIR := env("CARGO_TARGET_DIR", env("XDG_CACHE_HOME", env("HOME") / ".cache") / "ottla-target")

cargo := "deploy/cargo.sh"
compose := `docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose` + " -f deploy/docker-compose.yml"

default:
    @just --list

# Builds the binary, puts it into an image and starts three nodes.
up:
    {{ cargo }} build --release --package ottla
    deploy/build-image.sh "$CARGO_TARGET_DIR/release/ottla"
    {{ compose }} up --detach

# Stops the three nodes and removes their data.
down:
    {{ compose }} down --volumes

# A self-contained release archive, in DIRECTORY or in the target directory.
dist *DIRECTORY:
    deploy/dist.sh {{ DIRECTORY }}

# Unit, scenario and property tests.
test:
    bash tests/run.sh unit

# Formatting, clippy, ruff, rustdoc, the crate map and the generated documentation.
lint:
    bash tests/run.sh lint

# Repairs what can be repaired without thinking.
fix:
    {{ cargo }} clippy --workspace --all-targets --fix --allow-dirty --allow-staged
    {{ cargo }} fmt --all
    {{ cargo }} xtask docs

# Writes docs/reference/configuration.md and the documentation of the crates.
docs:
    {{ cargo }} xtask docs
    {{ cargo }} doc --workspace --no-deps

# The quick tier of the tests, as CI runs it; `just ci --full` runs everything.
ci *ARGUMENTS:
    .ci/run {{ ARGUMENTS }}

# The same clients on Ottla and on the Apache Kafka of KAFKA_HOME, in turn: docs/reference/benchmarks.md.
bench:
    {{ cargo }} build --release --package ottla
    tests/python.sh -m bench --page docs/reference/benchmarks.md
    tests/python.sh -m bench.life --page docs/reference/benchmarks.md
    tests/python.sh -m bench.curves --page docs/reference/benchmarks.md
    tests/python.sh -m bench.compaction --page docs/reference/benchmarks.md

# Whether this build is faster than BINARY, an older one.
bench-against BINARY *ARGUMENTS:
    {{ cargo }} build --release --package ottla
    tests/python.sh -m bench --baseline {{ BINARY }} {{ ARGUMENTS }}

# Instructions of the hot paths next to docs/internals/costs.tsv; with --write it is brought up to date: docs/internals/performance.md.
costs *ARGUMENTS:
    {{ cargo }} run --release --package ottla-costs -- count {{ ARGUMENTS }}

# The verdict on the history of a run: docs/internals/verifier.md.
verify HISTORY:
    {{ cargo }} run --release --package ottla-verifier -- {{ HISTORY }}

# Faults at random on three nodes under load, judged by the history (docs/internals/chaos.md); a line goes into its ledger.
chaos MINUTES="10" *ARGUMENTS="":
    {{ cargo }} build --release --package ottla --package ottla-verifier --package ottla-chaos
    tests/python.sh -m chaos --minutes {{ MINUTES }} --ledger docs/internals/chaos.md {{ ARGUMENTS }}

# All three nodes lose power at once under load, so many times, on file systems of their own.
power ROUNDS="20" *ARGUMENTS="":
    {{ cargo }} build --release --package ottla --package ottla-verifier
    tests/python.sh -m chaos.power --rounds {{ ROUNDS }} {{ ARGUMENTS }}

# One simulated cluster from one seed.
sim SEED:
    {{ cargo }} run --release --package ottla-sim -- replay {{ SEED }}

# Seeds at random for so many minutes.
sim-hunt MINUTES:
    {{ cargo }} run --release --package ottla-sim -- hunt {{ MINUTES }}

# Every interleaving of one partition's replication, for example `just model ack --crashes 1`.
model *BOUNDS:
    {{ cargo }} run --release --package ottla-model -- {{ BOUNDS }}

# Bugs planted on purpose, each of which a test must find: docs/internals/mutants.md.
mutants *ARGUMENTS:
    {{ cargo }} build --release --package ottla-verifier
    tests/python.sh -m mutants {{ ARGUMENTS }}

# One decoder of outside bytes under random input, until Ctrl-C or MINUTES; needs cargo-fuzz and nightly.
fuzz TARGET MINUTES="0":
    tests/fuzz/fuzz.sh {{ TARGET }} {{ MINUTES }}

# The same decoders on stable: seeds, damaged seeds, and what once found something.
fuzz-corpus:
    {{ cargo }} test --locked --package ottla-fuzz
