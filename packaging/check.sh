#!/usr/bin/env bash
# Usage: packaging/check.sh DIRECTORY
# Installs the directory's packages for this machine's architecture into empty environments, and runs a task with each.
set -euo pipefail
packages=$(cd "$1" && pwd)
cd "$(dirname "$0")/.."

venv=${CARGO_TARGET_DIR:-$PWD/target}/venv-quick
tests/install.sh "$venv"
# With CI=true, a skipped test fails.
CI=true CORNDOGS_TEST_PACKAGES=$packages "$venv/bin/python" -m pytest -q -p no:cacheprovider \
    tests/python/packages/test_packages.py::test_{pip,npx,deb,the_packages_are_described}
