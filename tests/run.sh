#!/usr/bin/env bash
# Runs every test of the project; needs only Rust and Python 3 (with venv).
# All tests use one build profile: dev, whose dependencies are optimised.
# CORNDOGS_KILL_ROUNDS=50 runs the kill -9 test in full; the default is 5.
# CORNDOGS_FAULT_ROUNDS=20 runs the cluster's faults in full; the default is 1 of each.
# Simulation, jepsen-lite and fuzzing run for a limited time here; tests/reliability.sh runs them in full.
# The simulation's result depends on no clock, so it runs in the pauses of the other tests.
set -euo pipefail
cd "$(dirname "$0")/.."

target=$(cargo metadata --no-deps --format-version 1 | python3 -c 'import json, sys; print(json.load(sys.stdin)["target_directory"])')
venv="$target/venv-tests"
requirements=tests/python/requirements.txt
failed=()
summary=()

# Runs one part. If it fails, the other parts still run.
part() {
    local name=$1 start=$SECONDS result=ok
    shift
    printf '\n== %s\n' "$name"
    "$@" || result=FAILED
    summary+=("$(printf '%-7s %-22s %4d s' "$result" "$name" $((SECONDS - start)))")
    [ "$result" = ok ] || failed+=("$name")
}

# Recreates the virtual environment only when the requirements have changed.
python_packages() {
    cmp -s "$requirements" "$venv/installed.txt" && return
    python3 -m venv --clear "$venv" &&
        "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$requirements" &&
        "$venv/bin/python" tests/python/get_helm.py "$venv/bin" &&
        cp "$requirements" "$venv/installed.txt"
}

# The browser for the dashboard's tests, Prometheus and strace for the alerts', PostgreSQL and GORM for the relay's, and jq for the documents': PyPI has none of them.
system_packages() {
    local missing=()
    command -v jq >/dev/null || missing+=(jq)
    command -v chromium >/dev/null || missing+=(chromium)
    command -v promtool >/dev/null || missing+=(prometheus)
    command -v strace >/dev/null || missing+=(strace)
    command -v initdb >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
    [ -d /usr/share/gocode/src/github.com/jinzhu/gorm ] || missing+=(golang-github-jinzhu-gorm-dev)
    [ ${#missing[@]} = 0 ] && return
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        echo "install ${missing[*]}, or some tests are skipped"
        return
    fi
    if ! { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null; }; then
        echo "${missing[*]} can't be installed: some tests are skipped"
    fi
}

# The clients in Go and TypeScript, and their adapters for the contract. Their tests run with those in Python.
other_clients() {
    local path
    path=$(tests/languages.sh) || return
    export PATH=$path
    clients/go/build.sh && clients/typescript/build.sh
}

# Most of these tests wait for servers most of the time, so three files run at once.
python_tests() {
    CORNDOGS_BIN="$target/debug/corndogs" PYTHONDONTWRITEBYTECODE=1 \
        "$venv/bin/python" -m pytest -q -p no:cacheprovider -n 3 --dist loadfile tests/clients tests/python clients/python/tests
}

# All programs and tests at once: in separate builds, the libraries would have other features, and be compiled again.
build() {
    cargo build --workspace --lib --bins --tests --examples
}

# Most of these tests wait for servers, too. Property tests try the same cases each time; PROPTEST_RNG_SEED chooses others.
rust_tests() {
    PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1} RUST_TEST_THREADS=$((2 * $(getconf _NPROCESSORS_ONLN))) cargo test --workspace --no-fail-fast
}

simulation_begin() {
    nice -n 19 "$target/debug/simulation" --seeds "0..${CORNDOGS_SIMULATION_SEEDS:-100}" >"$target/simulation.txt" 2>&1 &
    simulation=$!
    trap 'kill "$simulation" 2>/dev/null || true' EXIT
}

# Waits for the rest of the seeds.
simulation_end() {
    local result=0
    wait "$simulation" || result=$?
    cat "$target/simulation.txt"
    return "$result"
}

# Real processes, with all faults that this machine supports.
jepsen_lite() {
    "$target/debug/jepsen-lite" --binary "$target/debug/corndogs" --out "$target/jepsen-lite" \
        --nemesis all --time "${CORNDOGS_JEPSEN_SECONDS:-90}" --seed "${CORNDOGS_SEED:-$(date +%s)}"
}

# A patch with a planted bug is useless once it no longer applies to the code.
planted_bugs() {
    local patch
    for patch in tests/planted/*.patch; do
        git apply --check "$patch" || return
    done
}

# The tests are for this tree's binary, even if the variable names another one.
unset CORNDOGS_BIN

part "build" build
simulation_begin
part "Rust tests" rust_tests
part "jepsen-lite" jepsen_lite
part "Planted bugs" planted_bugs
part "System packages" system_packages
part "Python packages" python_packages
part "Go and TypeScript" other_clients
part "Python tests" python_tests
part "Simulation" simulation_end

printf '\n== summary\n'
printf '%s\n' "${summary[@]}"
if [ ${#failed[@]} -gt 0 ]; then
    printf 'FAILED: %s\n' "${failed[*]}"
    exit 1
fi
echo "all tests passed"
