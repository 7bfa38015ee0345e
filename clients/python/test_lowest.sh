#!/usr/bin/env bash
# Tests the client with the lowest version of every package that pyproject.toml declares.
#   CORNDOGS_BIN=SERVER clients/python/test_lowest.sh [PYTHON]
set -euo pipefail

absolute() {
    echo "$(cd "$(dirname "$1")" && pwd)/$(basename "$1")"
}

: "${CORNDOGS_BIN:?set it to the path of the server binary}"
CORNDOGS_BIN=$(absolute "$CORNDOGS_BIN")
python=$("${1:-python3}" -c 'import sys; print(sys.executable)')
cd "$(dirname "$0")/../.."

venv=${CARGO_TARGET_DIR:-target}/venv-lowest-$("$python" -c 'import sys; print(sys.implementation.cache_tag)')
requirements=$(
    grep -oE '"[][A-Za-z0-9._-]+ *>= *[0-9.]+' clients/python/pyproject.toml | sed 's/"//; s/>=/==/'
    cat tests/python/requirements-lowest.txt
)
if [ "$requirements" != "$(cat "$venv/installed.txt" 2>/dev/null)" ]; then
    "$python" -m venv --clear "$venv"
    echo "$requirements" >"$venv/requirements.txt"
    "$venv/bin/python" -m pip install --quiet --disable-pip-version-check --no-compile -r "$venv/requirements.txt"
    mv "$venv/requirements.txt" "$venv/installed.txt"
fi

# Only the modules that the tests import are compiled, once, and outside the source tree.
unset PYTHONDONTWRITEBYTECODE
PYTHONPYCACHEPREFIX=$(absolute "$venv/bytecode")
export PYTHONPYCACHEPREFIX

run_tests() {
    "$venv/bin/python" -m pytest -q -p no:cacheprovider "$@"
}

tests=clients/python/tests
run_tests -m "not slow" $tests/celery_support/test_celery*.py $tests/test_{calls,steps,values}.py $tests/workers/test_threads.py
run_tests -k "not gevent and not patch_order" $tests/porting/test_django_backend.py $tests/integrations/test_sentry.py
# Only before 5.7 does Celery's own backend count a repeated part twice.
run_tests -k redis_backend $tests/celery_support/test_celery_outcomes.py
