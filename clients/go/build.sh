#!/usr/bin/env bash
# Builds the programs that tests/clients and tests/python run into build/. Needs Go 1.24 or newer, and no network.
set -euo pipefail
cd "$(dirname "$0")"

export CGO_ENABLED=0 GOPROXY=off GOTOOLCHAIN=local
go build -buildvcs=false -o build/ ./internal/cmd/contract ./internal/cmd/ledgerstage
