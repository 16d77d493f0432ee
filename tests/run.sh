#!/usr/bin/env bash
# All tests, for root on Debian 12 with rustup's Rust: bash tests/run.sh [STEP...]
#
# Without arguments every step runs; with some, those whose name begins with one of them ("e2e", "clippy"). A step
# that fails does not stop the others. What cannot run here is skipped and says so: Kafka's own tools without
# KAFKA_HOME, containers without a Docker engine. Nothing is written into the clone.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
# shellcheck source=deploy/prepare.sh
. deploy/prepare.sh

prepare_build python3 python3-venv kcat iproute2 iptables valgrind || exit
only=("$@")
logs=$(mktemp -d)
trap 'rm -rf "$logs"' EXIT
names=() results=() seconds=() counts=()
passed=0 failed=0 skipped=0
export CARGO_TERM_COLOR=never

# One line, "passed failed skipped", from what a runner printed; a step that counts nothing is one test.
count() { # EXIT_CODE LOG
    awk -v code="$1" '
        /Summary \[.*tests? run:/ || /^[0-9]+ passed, [0-9]+ failed/ || /^test result:/ {
            line = $0
            if (match(line, /[0-9]+ passed/)) p += substr(line, RSTART, RLENGTH)
            if (match(line, /[0-9]+ failed/)) f += substr(line, RSTART, RLENGTH)
            if (match(line, /[0-9]+ (skipped|ignored)/)) s += substr(line, RSTART, RLENGTH)
        }
        /^Ran [0-9]+ tests? in/ { p += $2 }
        /^FAILED \(/ { while (match($0, /(failures|errors)=[0-9]+/)) {
            n = substr($0, RSTART, RLENGTH); sub(/.*=/, "", n); f += n; p -= n; $0 = substr($0, RSTART + RLENGTH) } }
        END {
            if (p + f + s == 0 && code == 0) p = 1
            if (f == 0 && code != 0) f = 1
            print p + 0, f + 0, s + 0
        }' "$2"
}

heading() {
    printf '\n======== %s: %s\n' "$1" "$2"
}

wanted() { # NAME
    [ ${#only[@]} -eq 0 ] && return 0
    local prefix
    for prefix in "${only[@]}"; do [[ $1 == "$prefix"* ]] && return 0; done
    return 1
}

record() { # NAME RESULT SECONDS PASSED FAILED SKIPPED
    names+=("$1") results+=("$2") seconds+=("$3") counts+=("$4 $5 $6")
    passed=$((passed + $4)) failed=$((failed + $5)) skipped=$((skipped + $6))
}

# step NAME LIMIT_MINUTES COMMAND...: runs it with a limit, keeps going after a failure.
step() {
    local name=$1 limit=$2 began=$SECONDS code found result=ok
    shift 2
    wanted "$name" || return 0
    heading "$name" "$*"
    timeout --foreground --kill-after=120 "${limit}m" "$@" 2>&1 | tee "$logs/$name"
    code=${PIPESTATUS[0]}
    [ "$code" = 124 ] && echo "!! $name: ended after its limit of $limit minutes"
    [ "$code" = 0 ] || result=FAILED
    found=$(count "$code" "$logs/$name")
    # shellcheck disable=SC2086 # Three words.
    record "$name" "$result" $((SECONDS - began)) $found
    [ "$code" = 0 ]
}

skip() { # NAME REASON
    wanted "$1" || return 0
    heading "$1" "SKIPPED"
    printf '!! SKIPPED %s: %s\n' "$1" "$2"
    record "$1" skipped 0 0 0 1
}

prepare() {
    tests/python.sh --version
}

unit_tests() {
    if cargo nextest --version >/dev/null 2>&1; then
        exec cargo nextest run --release --workspace --no-fail-fast --no-tests=pass
    else
        echo "cargo-nextest is not installed: cargo test runs instead"
        exec cargo test --release --workspace --lib --bins --tests --no-fail-fast
    fi
}

no_warnings_in_docs() {
    RUSTDOCFLAGS='-D warnings' exec cargo doc --release --workspace --no-deps
}

# Enough kinds of harm for a minute; the others are for `just chaos`.
CHAOS=kill,pause,cut,partial,power,power-all,slow-disk,stop

end_to_end() {
    local python=tests/python.sh why
    step e2e-flights 8 $python -m flights --duration 25
    if wanted e2e-compat && [ -z "${KAFKA_HOME:-}" ]; then
        printf '\n!! KAFKA_HOME IS NOT SET: the cases with the tools of Apache Kafka are skipped\n'
    fi
    step e2e-compat 12 $python -m compat
    step e2e-killall 8 $python -m killall --rounds 2
    step e2e-reassign 6 $python -m reassign --partitions 20
    step e2e-failover 8 $python -m failover.measure --kills 4 --limit-ms 10000
    step e2e-controllers 8 $python -m failover.measure --controllers 3 --kills 2 --stall-ms 1000
    step e2e-rolling 5 $python -m rolling --restarts 3
    step e2e-rebalance 5 $python -m rebalance --members 8 --partitions 24 --rounds 1 --protocols range,cooperative \
        --together
    step e2e-contract 5 $python -m contract
    step e2e-configs 10 $python -m configs
    step e2e-client 12 bash tests/run.sh --step own_client
    step e2e-cli 6 bash tests/run.sh --step command_line
    step e2e-startup 4 $python -m startup.measure --runs 1 --idle 3
    step e2e-faults 8 $python -m faults
    step e2e-chaos 4 $python -m chaos --minutes 0.8 --seed 3 --faults "$CHAOS" --report /dev/null
    step e2e-power 4 $python -m chaos.power --rounds 2
    step e2e-power-page 4 $python -m chaos.power --rounds 1 --flush page
    step e2e-hostile 8 $python -m hostile
    if ! wanted e2e-compose; then
        return
    fi
    why=$($python -c 'from harness.containers import engine_missing; print(engine_missing() or "")')
    if [ -n "$why" ]; then
        skip e2e-compose "no containers here: $why"
    elif ! docker image inspect ottla-base:bookworm >/dev/null 2>&1 && ! install_packages debootstrap; then
        skip e2e-compose "debootstrap is missing, and so is the image it would make"
    else
        step e2e-compose 20 $python -m flights --target compose --duration 25
        step e2e-compose-image 10 $python -m hostile.image
    fi
}

# Every seed that ever failed, and 500 that nobody has run: each state of crates/ has its own, the same each time.
simulation() {
    local tree
    cargo build --locked --release -p ottla-sim || exit
    tree=$(git rev-parse HEAD:crates) || tree=0
    "$CARGO_TARGET_DIR/release/ottla-sim" seeds crates/sim/seeds.txt &&
        exec "$CARGO_TARGET_DIR/release/ottla-sim" hunt 9 --from $((16#${tree:0:7} + 1)) --seeds 500 \
            --keep-going --demand-coverage
}

# Bugs planted for tests are in no binary that ships: docs/mutants.md.
no_mutants() {
    ! grep --text --only-matching --max-count=1 OTTLA_MUTANT "$CARGO_TARGET_DIR/release/ottla"
}

# Instructions, which do not depend on the machine's mood. Who changed them is among the commits since the table's;
# one that means to writes the table anew.
costs() {
    local written
    "$CARGO_TARGET_DIR/release/ottla-costs" count && return
    written=$(git log -1 --format=%H -- docs/costs.tsv)
    printf '\n!! THE COSTS HAVE CHANGED since docs/costs.tsv was written, by one of these commits:\n'
    git log --oneline "$written..HEAD" -- crates
    return 1
}

own_client() {
    cargo build --locked --release -p ottla-client --examples && exec tests/python.sh -m client
}

# The same cases against Ottla and against Apache Kafka: what only one of them does is no command.
command_line() {
    local code=0
    tests/python.sh -m cli || code=1
    if [ -n "${KAFKA_HOME:-}" ]; then
        tests/python.sh -m cli --target kafka || code=1
    else
        printf '\n!! KAFKA_HOME IS NOT SET: the command line is not tried on Apache Kafka\n'
    fi
    exit $code
}

summary() {
    local i
    printf '\n======== Summary\n%-16s %-8s %8s  %s\n' step result seconds 'passed failed skipped'
    for i in "${!names[@]}"; do
        printf '%-16s %-8s %8s  %s\n' "${names[i]}" "${results[i]}" "${seconds[i]}" "${counts[i]}"
    done
    printf '%s passed, %s failed, %s skipped\n' "$passed" "$failed" "$skipped"
}

# What failed once more, at the end of a long output, where it is found.
failures() {
    local i
    for i in "${!names[@]}"; do
        [ "${results[i]}" = FAILED ] || continue
        printf '\n======== %s failed\n' "${names[i]}"
        grep --text --after-context=14 --extended-regexp \
            '^FAIL|^!! VIOLATION|^!! FAILED|^ +FAIL \[|^error(\[E[0-9]+\])?:|panicked at|^(ERROR|FAIL): ' \
            "$logs/${names[i]}" | head --lines=80
    done
}

# `timeout` runs programs: a step that is a function is this script again.
if [ "${1:-}" = --step ]; then
    "$2"
    exit
fi

built=yes
only_saved=("${only[@]}")
only=()
step prepare 30 bash tests/run.sh --step prepare || { summary; exit 1; }
only=("${only_saved[@]}")
step fmt 2 cargo fmt --all --check
# The binary is what every end-to-end step runs; RocksDB alone takes 20 to 30 minutes when nothing is cached.
step build 80 cargo build --locked --release --workspace || built=no
if [ "$built" = yes ]; then
    step no-mutants 1 bash tests/run.sh --step no_mutants
    step clippy 40 cargo clippy --locked --release --workspace --all-targets -- --deny warnings
    step clippy-mutants 10 cargo clippy --locked --release --workspace --bin ottla-sim-mutants \
        --features ottla-sim/mutants -- --deny warnings
    step unit 40 bash tests/run.sh --step unit_tests
    step costs 5 bash tests/run.sh --step costs
    step doc-tests 20 cargo test --release --workspace --doc
    step rustdoc 20 bash tests/run.sh --step no_warnings_in_docs
    step fuzz-corpus 20 cargo test --locked --release --manifest-path tests/fuzz/Cargo.toml
    step sim 12 bash tests/run.sh --step simulation
    step tidy 5 cargo xtask tidy
    step config-docs 5 cargo xtask docs --check
    step checkers 1 tests/python.sh -m unittest discover --start-directory tests/selftest --top-level-directory tests
    end_to_end
else
    skip everything-else "the workspace does not build"
fi
failures
summary
[ "$failed" = 0 ]
