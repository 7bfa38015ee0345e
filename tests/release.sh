#!/usr/bin/env bash
# Usage: tests/release.sh [--here] [PART…]
#
# Runs the checks for a release, in a new copy of the working tree, without earlier builds or tools.
# As in CI, a skipped test fails, and missing system packages are installed, which needs root.
# With --here, it uses this directory and its builds instead. The default is all parts:
#   gate              .ci/run
#   seeds             all tests with a random seed, and longer fault suites; CORNDOGS_SEED repeats a run
#   threads           the fault suites and jepsen-lite with connection threads on every server, and with none
#   lowest-versions   the oldest supported Rust, and the Python client's oldest dependencies
#   macos             checks on Linux that the server and the core tests compile for macOS
#   redmine           Redmine on the Sidekiq gem, in a Debian 13 of its own
#   packages          builds the release into dist/, installs each package, and runs a task with it
#   compatibility     a rolling upgrade from the previous release, under load
#   plain-api         the Java and PHP examples, and the gRPC guide's worker through leader kills and rolling restarts
#   single-sign-on    the guide's recipe, with a real OpenID provider, oauth2-proxy and Chromium
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/parts.sh

export CI=true
all_parts=(gate seeds threads lowest-versions macos redmine packages compatibility plain-api single-sign-on)

usage() {
    sed -n '2,/^set/s/^# \{0,1\}//p' tests/release.sh
}

gate() {
    .ci/run --here
}

seeds() {
    export CORNDOGS_SEED=${CORNDOGS_SEED:-$((RANDOM << 15 | RANDOM))}
    echo "CORNDOGS_SEED=$CORNDOGS_SEED"
    export CORNDOGS_TEST_PLACEMENT_STRIDE=1 CORNDOGS_RESTART_ROUNDS=10 CORNDOGS_LEASES=5000
    export CORNDOGS_TEST_ORDERS=60 CORNDOGS_TEST_LEADER_KILLS=2
    CORNDOGS_FUZZ_SEED=$CORNDOGS_SEED CORNDOGS_FUZZ_TIMES=50 CORNDOGS_SIMULATION_SEEDS=100 CORNDOGS_JEPSEN_SECONDS=600 \
        CORNDOGS_TEST_SECONDS=600 CORNDOGS_TEST_CELERY_PROGRAMS=200 tests/run.sh --full
}

# In the gate, each server has only one of the two modes.
threads() {
    local count
    for count in 0 2; do
        CORNDOGS_TEST_IO_THREADS=$count CORNDOGS_JEPSEN_SECONDS=300 tests/run.sh e2e cluster jepsen-lite applications
    done
}

lowest-versions() {
    tests/lint.sh oldest-rust
    tests/run.sh lowest-versions
}

macos() {
    tests/lint.sh macos
}

redmine() {
    tests/redmine.sh
}

packages() {
    local architectures
    read -ra architectures <<<"${CORNDOGS_TEST_ARCHITECTURES:-$(uname -m)}"
    PATH=$(tests/languages.sh)
    rm -rf dist
    python3 packaging/build.py --target "${architectures[@]}"
    packaging/check.sh dist
}

compatibility() {
    tests/reliability.sh compatibility
}

# The Debian packages are those that the examples' READMEs name.
plain-api() {
    local target python debian_packages
    target=$(target_directory)
    python=$target/venv-tests/bin/python
    read -ra debian_packages <<<"$(sed -n 's/^apt-get install --no-install-recommends //p' examples/orders-*/README.md | xargs)"
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian_packages[@]}" >/dev/null
    tests/install.sh "$target/venv-tests" --python
    cargo build
    export CORNDOGS_BIN=$target/debug/corndogs
    CORNDOGS_TEST_PIPELINES="java php" "$python" -m pytest -q -p no:cacheprovider tests/python/docs/test_order_pipeline.py
    "$python" tests/grpc_failover.py
}

# CORNDOGS_BIN names a server to use instead of building one.
single-sign-on() {
    local target tools
    target=$(target_directory)
    tools=$target/single-sign-on
    if ! { command -v chromium-headless-shell && command -v oidc-agent; } >/dev/null; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends chromium-headless-shell oidc-agent-cli >/dev/null
    fi
    [ -x "$tools/bin/oauth2-proxy" ] || micromamba create --quiet --yes --prefix "$tools" -c conda-forge oauth2-proxy=7.15
    PATH=$tools/bin:$(tests/languages.sh)
    npm ci --prefix tests/single-sign-on --ignore-scripts --include=dev --loglevel=error
    tests/install.sh "$target/venv-tests" --python
    [ -n "${CORNDOGS_BIN:-}" ] || cargo build
    CORNDOGS_BIN=${CORNDOGS_BIN:-$target/debug/corndogs} "$target/venv-tests/bin/python" -m pytest -q -p no:cacheprovider tests/single-sign-on
}

in_new_copy() {
    local copy
    copy=$(mktemp -d /var/tmp/corndogs-release.XXXXXX)
    if ! GOCACHE=$copy/go .ci/in-copy.sh "$copy" tests/release.sh --here "$@"; then
        echo "the builds and logs remain in $copy/tree/target" >&2
        exit 1
    fi
    if [ -d "$copy/tree/dist" ]; then
        rm -rf dist
        mv "$copy/tree/dist" dist
    fi
    rm -rf "$copy"
}

is_here=false
[ "${1:-}" != --here ] || { is_here=true && shift; }
[ $# -gt 0 ] || set -- "${all_parts[@]}"
for name in "$@"; do
    [[ $name != -h && $name != --help ]] || { usage && exit; }
    [[ " ${all_parts[*]} " = *" $name "* ]] || { echo "error: unknown part: $name" >&2 && usage >&2 && exit 2; }
done

if $is_here; then
    for name in "$@"; do part "$name" "$name"; done
    report
else
    CARGO_INCREMENTAL=0 in_new_copy "$@"
fi
