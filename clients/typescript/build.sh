#!/usr/bin/env bash
# Builds the package into dist/, and the contract's adapter and the tests into build/.
set -euo pipefail
cd "$(dirname "$0")"

./install.sh
node tools/build.js
