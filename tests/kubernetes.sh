#!/usr/bin/env bash
# Tests the chart on the Kubernetes cluster that CORNDOGS_TEST_KUBECONFIG names; needs kubectl. See tests/README.md.
#   CORNDOGS_TEST_KUBECONFIG=FILE tests/kubernetes.sh [pytest arguments]                             needs only a control plane
#   CORNDOGS_TEST_KUBECONFIG=FILE CORNDOGS_TEST_IMAGE=IMAGE tests/kubernetes.sh [pytest arguments]   the lifecycle under load
set -euo pipefail

fail() {
    echo "$1" >&2
    exit 2
}

[ -f "${CORNDOGS_TEST_KUBECONFIG:-}" ] || fail "no cluster is named for the tests; set CORNDOGS_TEST_KUBECONFIG to a kubeconfig file"
[ -z "${CORNDOGS_TEST_VALUES:-}" ] || [ -f "$CORNDOGS_TEST_VALUES" ] || fail "$CORNDOGS_TEST_VALUES is not a file; correct CORNDOGS_TEST_VALUES"
command -v kubectl >/dev/null || fail "kubectl is not on the PATH; install it"

# The working directory stays, so that relative paths in the variables keep their meaning.
root=$(cd "$(dirname "$0")/.." && pwd)
venv=${CORNDOGS_TEST_VENV:-${CARGO_TARGET_DIR:-$root/target}/venv-tests}
[ -n "${CORNDOGS_TEST_VENV:-}" ] || "$root/tests/install.sh" "$venv" --kubernetes

# The lifecycle's steps run in order, and print their results as they end.
options=(-n 3)
[ -z "${CORNDOGS_TEST_IMAGE:-}" ] || options=(--capture=no)
exec "$venv/bin/python" -m pytest -q -p no:cacheprovider --tb=short -rfEs "${options[@]}" "$root/tests/python/kubernetes/real" "$@"
