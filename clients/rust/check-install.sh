#!/usr/bin/env bash
# Installs the crate outside the checkout, from its package and from a git URL of the last commit, and runs the README's
# example against a new server. CORNDOGS_BIN names the server; set CARGO_TARGET_DIR to reuse compiled dependencies.
set -euo pipefail
client=$(cd "$(dirname "$0")" && pwd)
root=$(git -C "$client" rev-parse --show-toplevel)
server=$(realpath "${CORNDOGS_BIN:-$root/target/debug/corndogs}")
home=$(mktemp -d)
trap 'jobs -p | xargs -r kill; wait; rm -rf "$home"' EXIT
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$home/target}
unset CORNDOGS_TOKEN_FILE CORNDOGS_TLS_CA

retry() {
    for _ in $(seq 600); do
        "$@" && return
        sleep 0.1
    done
    echo "timed out: $*" >&2
    return 1
}

has_greeted() {
    "$server" task claim -q greeted -o json | grep '"uuid"' >/dev/null
}

run_example() {
    mkdir -p "$home/$1/src"
    cd "$home/$1"
    cat >Cargo.toml <<EOF
[package]
name = "greet"
edition = "2024"

[dependencies]
corndogs-client = { $1 = "$2" }
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
tracing-subscriber = "0.3"
EOF
    awk '/^```/ { if (inside) exit; inside = 1; next } inside' "$client/README.md" >src/main.rs
    cargo build --quiet
    "$CARGO_TARGET_DIR/debug/greet" >output &
    retry has_greeted
    kill $!
    wait $!
    grep 'completed: 1' output
}

"$server" run --data-dir "$home/data" --log-format json --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 2>"$home/log" &
retry grep -qs '"ready"' "$home/log"
CORNDOGS_ADDRESS=$(grep '"listening"' "$home/log" | grep -o '"address":"[^"]*' | cut -d '"' -f 4)
export CORNDOGS_ADDRESS

cargo package --quiet --manifest-path "$client/Cargo.toml" --allow-dirty --no-verify --target-dir "$home"
mkdir "$home/crate"
tar -xzf "$home"/package/*.crate -C "$home/crate" --strip-components 1
run_example path "$home/crate"
run_example git "file://$root"
