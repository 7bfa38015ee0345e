#!/usr/bin/env bash
# Installs the tools for development, unless those of this lock file are there.
set -euo pipefail
cd "$(dirname "$0")"

if ! cmp -s package-lock.json node_modules/.installed; then
    npm ci --loglevel=error >&2
    cp package-lock.json node_modules/.installed
fi
