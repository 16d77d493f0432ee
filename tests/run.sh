#!/usr/bin/env bash
# Runs the tests, on Linux with rustup's Rust: bash tests/run.sh [--full] [--resume] [STEP...]
#
# The quick tier has the unit tests and scenarios, the demo and a sample of every end-to-end suite. CI adds the steps
# `lint` and `sim-fresh`.
# It reuses the demo's build. --full runs everything, with the release profile for all but the lints and unit tests.
# Its steps that only compute run beside the end-to-end tests, in the CPU time that those leave.
# OTTLA_CARGO_PROFILE names one profile for all steps.
# STEP selects the steps whose name begins with it. A failed step does not stop the others.
# --resume skips the steps, and the modules of end-to-end tests, that passed in the last run of that tier.
# Tests that need root, Docker or KAFKA_HOME are skipped without them and say so. Nothing is written into the clone.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit 1
# shellcheck source=deploy/prepare.sh
. deploy/prepare.sh

export CARGO_TERM_COLOR=never

# in_profile COMMAND ARGUMENT...: steps share a profile, so that they reuse each other's build.
in_profile() { cargo "$1" --locked --profile "$OTTLA_CARGO_PROFILE" "${@:2}"; }

# Cargo does not rebuild for another wrapper, so every step that compiles the unit tests must use this one.
use_test_compiler() { export OUTER_RUSTC_WRAPPER=${RUSTC_WRAPPER:-} RUSTC_WRAPPER=$PWD/tests/rustc.sh; }

step_lint() {
    cargo fmt --all --check &&
        tests/python.sh -m ruff check --no-cache tests deploy &&
        tests/python.sh -m mypy --strict --cache-dir "$OTTLA_CACHE/ottla-tests/mypy" deploy/rocksdb deploy/wheel/ottla &&
        in_profile clippy --workspace --all-targets -- --deny warnings &&
        in_profile run --quiet --package xtask -- tidy &&
        in_profile run --quiet --package xtask -- docs --check
}

# Each of these checks the whole workspace once more.
step_lint-more() {
    in_profile clippy --package ottla-sim --features mutants -- --deny warnings &&
        RUSTDOCFLAGS='--deny warnings' in_profile doc --workspace --no-deps
}

step_unit() {
    # The quick tier runs a sample of the random cases.
    [ -n "$full" ] || export FUZZ_ROUNDS=500 PROPTEST_CASES=64
    use_test_compiler
    # More than the cores, because the cluster tests mostly wait.
    export RUST_TEST_THREADS=$((2 * $(nproc)))
    if cargo nextest --version >/dev/null 2>&1; then
        cargo nextest run --locked --cargo-profile "$OTTLA_CARGO_PROFILE" --workspace --no-fail-fast --status-level slow \
            --test-threads "$RUST_TEST_THREADS" && in_profile test --workspace --doc
    else
        in_profile test --workspace --no-fail-fast
    fi || return
    if [ -n "$full" ]; then
        in_profile test --config "profile.$OTTLA_CARGO_PROFILE.package.ottla-placement.opt-level=3" \
            --package ottla-placement --lib -- --ignored --nocapture || return
        in_profile test --package ottla-sim --lib -- --ignored || return
        in_profile test --config "profile.$OTTLA_CARGO_PROFILE.package.ottla-chaos.opt-level=1" \
            --package ottla-chaos --lib -- --ignored || return
    fi
    if [ -n "$full" ] && [ -z "${KAFKA44_HOME:-}" ]; then
        echo "!! SKIPPED the comparison with Kafka's codecs: KAFKA44_HOME is not set"
    elif [ -n "$full" ]; then
        in_profile test --package ottla-wire --test versions -- --ignored
    fi
}

# Building one package must reuse the dependencies of the workspace build: see crates/common/workspace-hack.
step_one-build() {
    local manifest
    use_test_compiler
    dependencies() {
        in_profile build --quiet --message-format json "$@" | grep '"package_id":"registry' |
            grep --only-matching '[^/"]*\.rlib' | sort --unique
    }
    dependencies --workspace --tests >"$logs/workspace" || return
    for manifest in crates/*/*/Cargo.toml tests/crates/*/Cargo.toml; do
        if { dependencies --manifest-path "$manifest" || true; } | grep --fixed-strings --invert-match --file "$logs/workspace"; then
            echo "error: $manifest builds these with other features than the workspace"
            return 1
        fi
    done
}

step_build() {
    in_profile build --workspace --exclude xtask --exclude ottla-model --exclude ottla-fuzz \
        --bins --example live ${full:+--example steady} || return
    # The binary that ships must not contain the bugs planted for tests: tests/faults/mutants/README.md.
    ! grep --text --only-matching --max-count=1 OTTLA_MUTANT "$built/ottla"
}

step_costs() {
    local table=docs/internals/costs.tsv
    [ "$OTTLA_CARGO_PROFILE" != quick ] || table=docs/internals/costs-quick.tsv
    "$built/ottla-costs" count "$table" && return
    echo "error: instruction counts differ from $table. Commits since it was written:"
    git log --oneline "$(git log -1 --format=%H -- "$table")..HEAD" -- crates
    return 1
}

# 100 seeds, or with --full at least 500. They are derived from crates/, so that every change gets new ones and a run can
# be repeated.
step_sim-fresh() {
    local tree options=(--seeds 100)
    [ -z "$full" ] || options=(--seeds 500 --demand-coverage)
    tree=$(git rev-parse HEAD:crates) || tree=0
    "$built/ottla-sim" hunt 90 --from $((16#${tree:0:7} + 1)) --keep-going "${options[@]}"
}

# Each planted bug must fail a scenario, and in a seed search violate the guarantee that tests/faults/mutants/README.md names.
step_sim-mutants() {
    in_profile test --package ottla-model --features mutants --test mutants &&
        in_profile test --package ottla-chaos --features mutants --lib mutants &&
        in_profile test --package ottla-sim --features mutants --test scenarios &&
        in_profile build --package ottla-sim --features mutants --bin ottla-sim-mutants && "$built/ottla-sim-mutants"
}

step_e2e() {
    # With five workers on two cores, the nodes of all clusters starve the JVMs and the clients.
    tests/python.sh -m pytest tests -n 3 ${full:+--full} --progress="$progress/e2e.tests"
}

step_deny() {
    local tools=$OTTLA_CACHE/ottla-tools version=0.22.3
    export PATH=$tools/bin:$PATH
    # Compiling it takes six minutes on two cores, once.
    [ "$(cargo-deny --version 2>/dev/null)" = "cargo-deny $version" ] ||
        cargo install --locked --debug --force --root "$tools" "cargo-deny@$version" || return
    cargo deny check bans licenses sources || return
    if timeout 60 cargo deny fetch db; then
        cargo deny check advisories
    else
        echo "!! SKIPPED advisories: the advisory database cannot be fetched"
    fi
}

# step NAME: runs a step for at most two hours, and adds its line to the summary.
step() {
    local name=$1 began=$SECONDS result=ok
    if [ -e "$progress/$name.passed" ] && [ "$name" != build ]; then
        printf '%-11s passed before this run was resumed\n' "$name" >>"$logs/summary"
        return
    fi
    case $name in
        build | costs | sim-* | e2e) local -x OTTLA_CARGO_PROFILE=${built##*/} ;;
    esac
    rm -f "$progress/$name.passed"
    printf '\n======== %s\n' "$name"
    # `timeout` needs a program, so the step runs in a second instance of this script.
    timeout --foreground --kill-after=120 2h bash tests/run.sh --step "$name" 2>&1 | tee "$logs/$name"
    case $? in
        0) touch "$progress/$name.passed" ;;
        124) result='TIMED OUT' ;;
        *) result=FAILED ;;
    esac
    printf '%-11s %-9s %5s s\n' "$name" "$result" $((SECONDS - began)) >>"$logs/summary"
    [ "$result" = ok ]
}

is_selected() {
    local prefix
    for prefix in "${selected[@]}"; do [[ $1 == "$prefix"* ]] && return 0; done
    # Only a contributor needs the lints and fresh seeds.
    [ ${#selected[@]} -eq 0 ] && { [ -n "$full" ] || [[ $1 != lint && $1 != sim-fresh ]]; }
}

case ${1:-} in
    --step)
        "step_$2"
        exit
        ;;
    --low-priority)
        # Linux may share the CPU between sessions first, whatever their processes' nice values: see sched(7).
        echo 19 2>/dev/null >/proc/self/autogroup
        for name in "${@:2}"; do step "$name"; done
        exit
        ;;
esac

full='' resumes='' background_group='' foreground=() background=() failed=()
[ "${1:-}" != --full ] || { full=yes && shift; }
[ "${1:-}" != --resume ] || { resumes=yes && shift; }
selected=("$@")
packages=(python3 python3-venv kcat valgrind ${full:+prometheus chromium chromium-driver librdkafka-dev})
# The tests that use these need root themselves.
[ "$(id --user)" != 0 ] || packages+=(iproute2 iptables debootstrap ${full:+btrfs-progs xfsprogs})
prepare_build "${packages[@]}" && tests/python.sh --version || exit
logs=$(mktemp -d)
trap '[ -z "$background_group" ] || kill -- "-$background_group"; rm -rf "$logs"' EXIT
programs_profile=${OTTLA_CARGO_PROFILE:-${full:+release}}
export full logs OTTLA_CARGO_PROFILE=${OTTLA_CARGO_PROFILE:-quick} progress=$CARGO_TARGET_DIR/progress${full:+-full}
export built=$CARGO_TARGET_DIR/${programs_profile:-quick}
mkdir -p "$progress"
for file in "$progress"/*; do
    if [ -z "$resumes" ] && is_selected "${file##*/}"; then rm -f "$file"; fi
done

steps=(lint unit costs sim-fresh e2e)
# `one-build` compiles the unit tests in the background. They have timeouts, so they run at normal priority.
[ -z "$full" ] || steps=(one-build lint lint-more deny sim-fresh sim-mutants costs e2e unit)
for name in "${steps[@]}"; do
    is_selected "$name" || continue
    if [[ $name =~ ^(costs|sim-|e2e) && " ${foreground[*]} " != *' build '* ]]; then foreground+=(build); fi
    if [[ $name == sim-* || (-n $full && $name =~ ^(lint|one-build|deny)) ]] && is_selected e2e; then
        background+=("$name")
    else
        foreground+=("$name")
    fi
done
if [ ${#foreground[@]} -eq 0 ]; then
    echo "no step begins with '$*'. Steps: lint unit costs sim-fresh e2e; with --full also lint-more one-build deny sim-mutants" >&2
    exit 2
fi

for name in "${foreground[@]}"; do
    if [ "$name" = e2e ] && [ ${#background[@]} -gt 0 ]; then
        printf '\n======== in the background, with logs in %s: %s\n' "$logs" "${background[*]}"
        setsid nice --adjustment=19 bash tests/run.sh --low-priority "${background[@]}" >/dev/null &
        background_group=$!
    fi
    step "$name" || [ "$name" != build ] || break
done
wait
background_group=''

for name in "${foreground[@]}" "${background[@]}"; do
    [ ! -e "$progress/$name.passed" ] || continue
    failed+=("$name")
    printf '\n======== %s failed; repeat it with: bash tests/run.sh %s\n' "$name" "${full:+--full }$name"
    tail --lines=30 "$logs/$name" 2>/dev/null || echo "it did not run"
    cp "$logs/$name" "$progress/$name.log" 2>/dev/null && echo "The whole output is in $progress/$name.log"
done
[ ${#failed[@]} -eq 0 ] || printf '\nTo go on after a fix: bash tests/run.sh %s\n' "${full:+--full }--resume${1:+ $*}"
printf '\n======== Summary after %s s\n' "$SECONDS"
cat "$logs/summary"
grep --text --no-filename --extended-regexp '^!! SKIPPED|tests? run:|[0-9]+ passed.* in [0-9.]+s( \(| =)' "$logs"/*
[ ${#failed[@]} -eq 0 ]
