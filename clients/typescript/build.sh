#!/usr/bin/env bash
# Builds the package into dist/, and the tests and their programs into build/.
set -euo pipefail
cd "$(dirname "$0")"

./install.sh
node tools/build.js
