#!/usr/bin/env bash
# Installs the tools for development, unless those of this lock file are there.
set -euo pipefail
cd "$(dirname "$0")"

if ! cmp -s package-lock.json node_modules/.installed; then
    # As part of `prepare`, this inherits the options of the outer npm command.
    npm ci --ignore-scripts --include=dev --no-dry-run --no-global --loglevel=error >&2
    cp package-lock.json node_modules/.installed
fi
