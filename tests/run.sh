#!/usr/bin/env bash
# Runs the tests; needs only Rust and Python 3 (with venv). docs/design/testing.md describes both tiers.
#   tests/run.sh          the quick tier
#   tests/run.sh --full   every test, as in CI
set -euo pipefail
cd "$(dirname "$0")/.."

case "$*" in
"") full=false ;;
--full) full=true ;;
*) echo "usage: tests/run.sh [--full]" >&2 && exit 2 ;;
esac

target=$(cargo metadata --no-deps --format-version 1 | python3 -c 'import json, sys; print(json.load(sys.stdin)["target_directory"])')
venv="$target/venv-tests"
reports=("$target/nextest/default/junit.xml" "$target/pytest.xml")
cores=$(getconf _NPROCESSORS_ONLN)
scope=(--workspace)
# Only the full tier runs long enough to regain the time that optimisation takes.
! $full || scope+=(--config .config/optimized.toml)
failed=()
summary=()
declare -A jobs=()

# part NAME BUDGET COMMAND…: if it fails, the other parts still run. The budget is in seconds on two cores, and exceeding it is no failure.
part() {
    local name=$1 budget=$2 start=$SECONDS result=ok note=
    shift 2
    printf '\n== %s\n' "$name"
    "$@" || result=FAILED
    ((SECONDS - start <= budget)) || note=" (over budget)"
    summary+=("$(printf '%-7s %-14s %4d s of %4d s%s' "$result" "$name" $((SECONDS - start)) "$budget" "$note")")
    [ "$result" = ok ] || failed+=("$name")
}

# start NAME COMMAND…: runs it in the background, until `finish NAME` waits for it and prints its output.
start() {
    mkdir -p "$target"
    "${@:2}" >"$target/$1.txt" 2>&1 &
    jobs[$1]=$!
}

finish() {
    local result=0
    wait "${jobs[$1]}" || result=$?
    unset "jobs[$1]"
    cat "$target/$1.txt"
    return "$result"
}

install() {
    tests/install.sh "$venv" "$@"
}

# All binaries and tests in one build: separate builds would enable other features, and compile the libraries again.
build() {
    cargo build "${scope[@]}" --lib --bins --tests --examples
}

# Slow tests have the attribute `#[ignore = "slow"]`. Property tests try the same cases each time, unless PROPTEST_RNG_SEED is set.
rust_tests() {
    export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1} RUST_TEST_THREADS=$((2 * cores))
    local ignored=() result=0
    if ! command -v cargo-nextest >/dev/null; then
        echo "cargo-nextest is not installed: the tests take longer, and their durations are not reported"
        ! $full || ignored=(--include-ignored)
        cargo test "${scope[@]}" --no-fail-fast -- "${ignored[@]}"
        return
    fi
    ! $full || ignored=(--run-ignored all)
    cargo nextest run "${scope[@]}" --test-threads $((2 * cores)) "${ignored[@]}" || result=$?
    cargo test "${scope[@]}" --doc --quiet || result=$?
    return "$result"
}

python_tests() {
    local path=$PATH selection=(-m "not slow")
    if $full; then
        path=$(tests/languages.sh) || return
        selection=()
    fi
    PATH=$path CORNDOGS_TEST_KUBECONFIG='' CORNDOGS_BIN="$target/debug/corndogs" PYTHONDONTWRITEBYTECODE=1 \
        "$venv/bin/python" -m pytest -q -p no:cacheprovider -n $((2 * cores)) --dist loadgroup --junitxml "${reports[1]}" "${selection[@]}"
}

# Only if a cluster is named: starting a control plane doesn't fit the time budget.
kubernetes() {
    CORNDOGS_TEST_IMAGE='' CORNDOGS_TEST_VENV=$venv tests/kubernetes.sh
}

# Real processes, with all faults that this machine supports.
jepsen_lite() {
    "$target/debug/jepsen-lite" --binary "$target/debug/corndogs" --out "$target/jepsen-lite" \
        --nemesis all --time "${CORNDOGS_JEPSEN_SECONDS:-90}" --seed "${CORNDOGS_SEED:-$(date +%s)}"
}

# The simulation's result depends on no clock, so it yields to the other tests. At the lowest priority, a busy machine would starve it.
simulation() {
    local count=${CORNDOGS_SIMULATION_SEEDS:-$seeds} result=0
    nice -n 5 "$target/debug/simulation" --seeds "0..$count" || result=$?
    nice -n 5 "$target/debug/simulation" --seeds "0..$((count * 2 / 5))" --restores || result=$?
    return "$result"
}

# A planted bug is useless once its patch no longer applies.
planted_bugs() {
    local patch
    for patch in tests/planted/*.patch; do
        git apply --check "$patch" || return
    done
}

# The tests are for this tree's binary, even if the environment names another one.
unset CORNDOGS_BIN
rm -f "${reports[@]}"
trap 'kill "${jobs[@]}" 2>/dev/null || true' EXIT

# By tier: the seeds of the simulation, and the budgets that differ.
if $full; then
    seeds=100 rust_budget=480 python_budget=600 simulation_budget=60
else
    seeds=10 rust_budget=240 python_budget=150 simulation_budget=10
fi

start packages install "$@"
part "Build" 780 build
part "Packages" 30 finish packages
start simulation simulation
part "Rust tests" "$rust_budget" rust_tests
part "Python tests" "$python_budget" python_tests
! $full || [ -z "${CORNDOGS_TEST_KUBECONFIG:-}" ] || part "Kubernetes" 180 kubernetes
! $full || part "jepsen-lite" 180 jepsen_lite
part "Planted bugs" 10 planted_bugs
part "Simulation" "$simulation_budget" finish simulation

printf '\n== the 30 slowest tests\n'
python3 tests/slowest.py 30 "${reports[@]}"
printf '\n== summary\n'
printf '%s\n' "${summary[@]}"
if [ ${#failed[@]} -gt 0 ]; then
    grep '^seed ' "$target/simulation.txt" || true
    printf 'FAILED after %d s: %s\n' "$SECONDS" "${failed[*]}"
    exit 1
fi
printf 'all tests passed in %d s\n' "$SECONDS"
