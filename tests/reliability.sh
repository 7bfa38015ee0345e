#!/usr/bin/env bash
# The full tests of the guarantees in docs/design/guarantees.md; takes hours. tests/run.sh runs a short version.
#   tests/reliability.sh [simulation|jepsen-lite|applications|power|fuzz|planted|kubernetes|busy|compatibility]…
# Some nemeses need root, strace, faketime, xfsprogs or loop devices; jepsen-lite reports those that it skips.
set -euo pipefail
cd "$(dirname "$0")/.."

simulation() {
    local run=(cargo run --config .config/optimized.toml --package simulation --
        --seeds "0..${SEEDS:-10000}" --twice 100)
    "${run[@]}" && "${run[@]}" --restores
}
jepsen-lite() {
    cargo run --package jepsen-lite -- --nemesis all --time "${SECONDS_OF_FAULTS:-7200}" --seed "${SEED:-1}"
}
applications() {
    CORNDOGS_TEST_CELERY_PROGRAMS=${PROGRAMS:-1000} CORNDOGS_TEST_CELERY_SETUPS="corndogs redis-backend redis" \
        CORNDOGS_TEST_SECONDS=${SECONDS_OF_FAULTS:-3600} CORNDOGS_SEED=${SEED:-0} tests/run.sh applications
}
power() {
    cargo run --package jepsen-lite -- --nemesis power-all --time 450 --seed "${SEED:-1}"
}
fuzz() {
    tests/fuzz/run.sh
}
# All tests as a background job, beside as much other work as the machine has cores.
busy() {
    local others=() core result=0
    for ((core = 0; core < $(getconf _NPROCESSORS_ONLN); core++)); do
        (while :; do :; done) &
        others+=($!)
    done
    tests/run.sh --full &
    wait $! || result=$?
    kill "${others[@]}"
    return $result
}
planted() {
    cargo run --package jepsen-lite -- planted
    tests/planted/run.sh
}
kubernetes() {
    if [ -z "${CORNDOGS_TEST_KUBECONFIG:-}" ]; then
        echo "skipped: set CORNDOGS_TEST_KUBECONFIG and CORNDOGS_TEST_IMAGE to test the chart on a Kubernetes cluster"
        return
    fi
    CORNDOGS_TEST_IMAGE='' tests/kubernetes.sh
    if [ -z "${CORNDOGS_TEST_IMAGE:-}" ]; then
        echo "skipped the lifecycle under load: set CORNDOGS_TEST_IMAGE to an image that the cluster can run"
        return
    fi
    tests/kubernetes.sh
}
compatibility() {
    python3 tests/compatibility/run.py
}

[ $# -gt 0 ] || set -- simulation jepsen-lite applications power fuzz planted kubernetes busy compatibility
while [ $# -gt 0 ]; do
    printf '\n== %s\n' "$1"
    case $1 in
    simulation | jepsen-lite | applications | power | fuzz | planted | kubernetes | busy | compatibility) "$1" ;;
    *) echo "error: unknown part: $1" >&2 && exit 2 ;;
    esac
    shift
done
