#!/usr/bin/env bash
# Usage: tests/run.sh [--install-system-packages] [--full | --remaining | [--fast] PART…]
#
# Without arguments, this runs the core tests, which need only Rust, a C compiler and Python 3.10 or newer.
# --full runs every test, and --remaining omits the core tests and two benchmarks. A part builds and runs only its own tests:
#   Rust:    engine unit e2e cluster rust
#   pytest:  python clients alerts backups cli dashboard docs kubernetes languages packages postgres protocol
#   others:  lowest-versions simulation jepsen-lite applications
#   paths:   src, crates/NAME, tests/e2e/DIRECTORY, tests/cluster/DIRECTORY, or a pytest FILE[::TEST]
# --fast omits the slow tests of a Rust or pytest part. tests/README.md describes the parts.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/parts.sh

# The core tests are listed by name, so that they don't grow with each feature.
quick_rust_tests=(
    queue::tests::script::
    the_last_write_may_be_torn_anywhere
    rotten_bits_never_shorten_a_log
    architecture_tests::
    storage::formats::
    tasks::contract::
    tasks::original_suite::
    kill_9_under_load_loses_and_doubles_nothing
)
# This core test runs again with the others, for more rounds.
restart_test=a_leader_that_is_started_again_at_once_loses_and_doubles_nothing
quick_python_tests=(
    tests/python/protocol/test_pycorndogs.py
    'tests/python/docs/test_docs.py::test_what_a_document_shows_works[README.md]'
)

usage() {
    sed -n '2,/^set/s/^# \{0,1\}//p' tests/run.sh
}

quick_tier() {
    venv=$target/venv-quick
    prerequisite "Packages" tests/install.sh "$venv"
    prerequisite "Build" cargo test "${quick_packages[@]}" "${quick_targets[@]}" --no-run
    part "Rust tests" quick_rust
    part "Python tests" run_pytest "${quick_python_tests[@]}"
}

# Never uses cargo-nextest, so that CI runs what a new user does.
quick_rust() {
    local run=(cargo test "${quick_packages[@]}" "${quick_targets[@]}" --quiet --no-fail-fast --) all name
    all=$("${run[@]}" --list)
    for name in "${quick_rust_tests[@]}" "$restart_test"; do
        grep -qF "$name" <<<"$all" || { echo "error: no test matches $name" >&2 && return 1; }
    done
    CORNDOGS_RESTART_ROUNDS=2 "${run[@]}" --include-ignored "${quick_rust_tests[@]}" "$restart_test"
}

omit_core_tests() {
    local name
    for name in "${quick_rust_tests[@]}"; do rust_skips+=(--skip "$name"); done
    pytest_options+=("${quick_python_tests[@]/#/--deselect=}")
}

full_tier() {
    prerequisite "Packages" tests/install.sh "$venv" --full
    prerequisite "Optimized build" build_optimized
    prerequisite "Build" build --lib --tests --examples
    export CORNDOGS_BIN=$target/optimized/corndogs
    skip_unsupported_tests
    keep_files_in_memory
    part "Rust tests" rust_tests "${shared_packages[@]}"
    # These have no deadlines in real time, so they can use the CPU time that the other tests leave idle.
    background_part "Simulation" simulation nice -n 19
    background_part "Rust doctests" nice -n 19 cargo test "${shared_packages[@]}" --doc --quiet
    part "Applications" applications
    celery_programs_part
    part "jepsen-lite" jepsen_lite
    part "Python tests" python_tests
    # Only if a cluster is named: starting a control plane doesn't fit the time budget.
    [ -z "${CORNDOGS_TEST_KUBECONFIG:-}" ] || part "Kubernetes" env CORNDOGS_TEST_IMAGE= CORNDOGS_TEST_VENV="$venv" tests/kubernetes.sh
    printf '\n== the 30 slowest tests\n'
    "$venv/bin/python" tests/slowest.py 30 "${reports[@]}"
}

single_part() {
    case $1 in
    engine) part "$1" rust_tests -p corndogs-engine -p corndogs-log --lib ;;
    unit) part "$1" rust_tests "${shared_packages[@]}" --lib --bins ;;
    e2e | cluster)
        skip_unsupported_tests "tests/$1"
        part "$1" rust_tests "${quick_packages[@]}" --test "$1"
        ;;
    # With these packages, Cargo reuses the build of the core tests.
    crates/engine | crates/log) part "$1" rust_tests "${quick_packages[@]}" --lib ;;
    crates/*) part "$1" rust_tests -p corndogs -p "corndogs-$(basename "$1")" --lib ;;
    src) part "$1" rust_tests -p corndogs --lib ;;
    tests/e2e/* | tests/cluster/*)
        skip_unsupported_tests "$1"
        part "$1" rust_tests "${quick_packages[@]}" --test "$(basename "$(dirname "$1")")" "$(basename "$1")::"
        ;;
    rust)
        prerequisite "Build" build --bin corndogs
        part "$1" rust_tests -p corndogs-client
        ;;
    lowest-versions)
        prerequisite "Build" build --bin corndogs
        part "$1" clients/python/test_lowest.sh
        ;;
    simulation)
        prerequisite "Optimized build" build_optimized
        part "$1" simulation
        ;;
    jepsen-lite)
        prerequisite "Build" build --bin corndogs --bin jepsen-lite
        part "$1" jepsen_lite
        ;;
    applications)
        prerequisite "Packages" tests/install.sh "$venv" --full
        prerequisite "Build" build --bin corndogs --example contract
        part "$1" applications
        celery_programs_part
        ;;
    python) pytest_part "$1" clients/python/tests ;;
    clients) pytest_part "$1" tests/clients ;;
    *.py | *.py::*) pytest_part "$1" "$1" ;;
    *) pytest_part "$1" "tests/python/$1" ;;
    esac
}

# pytest_part NAME PATH
pytest_part() {
    [ -e "${2%%::*}" ] || { echo "error: unknown part: $1" >&2 && usage >&2 && exit 2; }
    if $is_fast; then
        prerequisite "Packages" tests/install.sh "$venv" --python
        prerequisite "Build" cargo build
        part "$1" run_pytest "${pytest_options[@]}" -m "not slow" "$2"
    else
        prerequisite "Packages" tests/install.sh "$venv" --full
        prerequisite "Build" build --bin corndogs --example contract --example ledger_stage --example pipeline
        part "$1" python_tests "$2"
    fi
}

build() {
    cargo build "${shared_packages[@]}" --example hello "$@"
}

# The binaries are copied, because the next unoptimized build replaces them. Tests look for the examples beside the server.
build_optimized() {
    cargo build "${optimized[@]}" --bin corndogs --bin simulation
    rm -rf "$target/optimized"
    mkdir "$target/optimized"
    cp "$target/debug/corndogs" "$target/debug/simulation" "$target/optimized"
    ln -s ../debug/examples "$target/optimized/examples"
}

# Dozens of servers would compete for one disk's syncs. The core tests, the applications and jepsen-lite still use the disk.
keep_files_in_memory() {
    local needed_kib=$((10 << 20))
    [ -z "${TMPDIR:-}" ] && [ "$(df --output=avail /dev/shm | tail -n 1)" -gt $needed_kib ] || return 0
    [[ $(findmnt --output options /dev/shm) = *noexec* ]] || export TMPDIR=/dev/shm
}

can_mount() {
    local directory result=0
    directory=$(mktemp -d)
    { mount -t tmpfs corndogs-test "$directory" && umount "$directory"; } 2>/dev/null || result=$?
    rmdir "$directory"
    return $result
}

# skip_unsupported_tests [DIRECTORY]: a Rust test cannot report a skip itself, so its `ignore` attribute names what it needs.
skip_unsupported_tests() {
    ! $is_fast || return 0
    can_mount || skip_marked "needs permission to mount" "${1:-tests}"
    strace -o /dev/null true 2>/dev/null || skip_marked "needs strace" "${1:-tests}"
}

skip_marked() {
    local name
    while read -r name; do
        rust_skips+=(--skip "$name")
        skipped "$name" "$1"
    done < <(grep -rh -A1 --include='*.rs' -F "#[ignore = \"$1\"]" "$2" | sed -n 's/.*fn \([a-z0-9_]*\).*/\1/p')
}

rust_tests() {
    local selection=("${rust_skips[@]}")
    $is_fast || selection=(--include-ignored "${selection[@]}")
    if command -v cargo-nextest >/dev/null; then
        cargo nextest run "$@" --test-threads "$threads" -- "${selection[@]}"
    else
        echo "cargo-nextest is not installed: the tests take longer, and their durations are not reported"
        RUST_TEST_THREADS=$threads cargo test "$@" --no-fail-fast -- "${selection[@]}"
    fi
}

run_pytest() {
    CORNDOGS_TEST_KUBECONFIG='' "$venv/bin/python" -m pytest -q -rfEs -p no:cacheprovider "$@"
}

python_tests() {
    PATH=$(tests/languages.sh)
    run_pytest "${pytest_options[@]}" --junitxml "${reports[1]}" "$@"
}

# Real processes, with all faults that this machine supports.
jepsen_lite() {
    "$target/debug/jepsen-lite" --binary "$CORNDOGS_BIN" --out "$target/jepsen-lite" \
        ${CORNDOGS_TEST_IO_THREADS:+--io-threads "$CORNDOGS_TEST_IO_THREADS"} \
        --nemesis all --require-coverage --time "${CORNDOGS_JEPSEN_SECONDS:-50}" --seed "${CORNDOGS_SEED:-1}"
}

# By default, two seeds that together have every feature, operator's action and worker fault.
applications() {
    local length=(--seeds 2)
    [ -z "${CORNDOGS_TEST_SECONDS:-}" ] || length=(--time "$CORNDOGS_TEST_SECONDS")
    PATH=$(tests/languages.sh)
    "$venv/bin/python" tests/applications/run.py --out "$target/applications" --seed "${CORNDOGS_SEED:-257}" "${length[@]}"
}

# The setups run concurrently, because they mostly wait for faults to end.
celery_programs_part() {
    command -v redis-server >/dev/null || { skipped "Celery programs" "needs redis-server" && return; }
    local setups
    read -ra setups <<<"${CORNDOGS_TEST_CELERY_SETUPS:-corndogs redis-backend}"
    part "Celery programs" "$venv/bin/python" tests/applications/celery_programs/run_celery_programs.py --out "$target/applications" \
        --programs "${CORNDOGS_TEST_CELERY_PROGRAMS:-70}" --seed "${CORNDOGS_SEED:-0}" --setups "${setups[@]}" --jobs 2
}

# simulation [WRAPPER…]
simulation() {
    local first=${CORNDOGS_SEED:-0} seeds=${CORNDOGS_SIMULATION_SEEDS:-5}
    "$@" cargo test "${optimized[@]}" --bin simulation --quiet
    "$@" "$target/optimized/simulation" --seeds "$first..$((first + seeds))"
    "$@" "$target/optimized/simulation" --seeds "$first..$((first + seeds * 2 / 5))" --restores
}

parts=
is_fast=false
for argument in "$@"; do
    case $argument in
    -h | --help) usage && exit ;;
    --install-system-packages) export INSTALL_SYSTEM_PACKAGES=true ;;
    --fast) is_fast=true ;;
    *) parts+="${parts:+ }$argument" ;;
    esac
done

target=$(target_directory)
venv=$target/venv-tests
reports=("$target/nextest/default/junit.xml" "$target/pytest.xml")
optimized=(--config .config/optimized.toml -p corndogs -p simulation)
cores=$(getconf _NPROCESSORS_ONLN)
# With these numbers, the tests keep the processors busy. More would only make them time out.
threads=$((3 * cores)) pytest_options=(-n $((2 * cores)) --dist loadgroup)
# `tests/reliability.sh compatibility` runs these tests.
rust_skips=(--skip members::upgrade::)
# The tests are for this tree's binary, even if the environment names another one.
export CORNDOGS_BIN=$target/debug/corndogs
# Property tests try the same cases for the same seed.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-${CORNDOGS_SEED:-1}}
# The environments are installed without bytecode.
unset PYTHONDONTWRITEBYTECODE
# macOS allows only 256 open files by default.
[ "$(ulimit -Sn)" != 256 ] || ulimit -Sn 4096 || true
rm -f "${reports[@]}"

! $is_fast || [[ $parts = [a-z]* ]] || { echo "error: --fast needs a part" >&2 && usage >&2 && exit 2; }

case $parts in
"") quick_tier ;;
--full) full_tier ;;
--remaining)
    omit_core_tests
    rust_skips+=(--skip from_submit_to_answer --skip from_submit_to_claim_while_many_wait)
    full_tier
    ;;
*) for name in $parts; do single_part "$name"; done ;;
esac
report
