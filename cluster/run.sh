#!/usr/bin/env bash
# Run a three-node cluster on this machine until Ctrl-C: ./cluster/run.sh [--fresh]
#
#   --fresh               delete the data of earlier runs first
#   CORNDOGS_BIN          the binary to run (default: this tree's debug build, as for `cargo run`)
#   CLUSTER_DATA          directory for data and logs (default: cluster/data)
#   CLUSTER_PORT_OFFSET   offset added to every port (default: 0)
set -euo pipefail
cd "$(dirname "$0")/.."

data=${CLUSTER_DATA:-cluster/data}
offset=${CLUSTER_PORT_OFFSET:-0}
start_patience_s=60
stop_patience_s=60
nodes=(1 2 3)
# Indexed by node.
client=() peer=() http=() log=() pid=()
stopping=0

say() { printf '%s\n' "$*"; }
fail() {
    printf 'cluster/run.sh: %s\n' "$*" >&2
    stop_all
    exit 1
}

runs() { kill -0 "$1" 2>/dev/null; }

# Bash can lose a Ctrl-C that arrives just as a foreground process exits, so the polling loops start none.
pause() {
    sleep "$1" &
    wait "$!"
}

build() {
    command -v cargo >/dev/null ||
        fail "cargo not found; install Rust from https://rustup.rs, or set CORNDOGS_BIN to an existing binary"
    bin=$(cargo build --bin corndogs --message-format json-render-diagnostics |
        sed -n 's/.*"executable":"\([^"]*\)".*/\1/p' | tail -n 1)
    [ -n "$bin" ]
}

check_ports() {
    local node port
    for node in "${nodes[@]}"; do
        for port in "${client[$node]}" "${peer[$node]}" "${http[$node]}"; do
            if (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then
                fail "port $port is in use; stop the process that listens on it (possibly an earlier run), or set CLUSTER_PORT_OFFSET=100"
            fi
        done
    done
}

# Builds a node's command line. Flags are added only to override its configuration file.
command_of() {
    local node=$1 other members=""
    command=("$bin" run --config "cluster/node$node.toml")
    if [ "$data" != cluster/data ]; then
        command+=(--data-dir "$data/node$node")
    fi
    if [ "$offset" != 0 ]; then
        for other in "${nodes[@]}"; do
            members+="${members:+,}$other=127.0.0.1:${peer[$other]}"
        done
        command+=(--members "$members" --listen "127.0.0.1:${client[$node]}")
        command+=(--peer-listen "127.0.0.1:${peer[$node]}" --http-listen "127.0.0.1:${http[$node]}")
    fi
}

# Starts a node in its own process group, so that Ctrl-C reaches only this script, which then shuts the nodes down gracefully.
start() {
    local node=$1
    command_of "$node"
    printf '\n== %s: %s\n' "$(date)" "${command[*]}" >>"${log[$node]}"
    set -m
    "${command[@]}" </dev/null >>"${log[$node]}" 2>&1 &
    set +m
    pid[node]=$!
    disown "$!"
}

# Sets $readiness to a node's /readyz response, which begins with 200 once the node is ready. Uses only builtins: see `pause`.
probe() {
    local response=""
    {
        printf 'GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
        read -r -d '' -t 2 response <&3
    } 2>/dev/null 3<>"/dev/tcp/127.0.0.1/${http[$1]}"
    response=${response//$'\r'/}
    response=${response#HTTP/1.? }
    readiness=${response:+${response%%$'\n'*}: ${response#*$'\n\n'}}
}

# Prints the port of an option in a node's configuration file.
port_of() { sed -n "s/^$2 *= *\"[^\"]*:\([0-9]*\)\".*/\1/p" "cluster/node$1.toml"; }

show_log() {
    say "the last lines of ${log[$1]}:" >&2
    tail -n 15 "${log[$1]}" | sed 's/^/    /' >&2
}

wait_until_ready() {
    local node readiness patience=$((SECONDS + start_patience_s))
    for node in "${nodes[@]}"; do
        while probe "$node"; [[ $readiness != 200* ]]; do
            [ "$stopping" -eq 0 ] || return 0
            check_start
            if [ "$SECONDS" -ge "$patience" ]; then
                show_log "$node"
                fail "node $node is not ready after $start_patience_s s: ${readiness:-no response from its HTTP port}"
            fi
            pause 0.1
        done
    done
}

check_start() {
    local node
    for node in "${nodes[@]}"; do
        runs "${pid[$node]}" && continue
        show_log "$node"
        fail "node $node exited during startup"
    done
}

signal_all() {
    local one
    for one in ${pid[@]+"${pid[@]}"}; do
        kill "-$1" "$one" 2>/dev/null || true
    done
}

any_runs() {
    local one
    for one in ${pid[@]+"${pid[@]}"}; do
        if runs "$one"; then return 0; fi
    done
    return 1
}

# The first signal interrupts the current wait and stops the nodes; a second one kills them.
on_signal() {
    stopping=$((stopping + 1))
    if [ "$stopping" -gt 1 ]; then signal_all KILL; fi
}

stop_all() {
    local patience=$((SECONDS + stop_patience_s))
    any_runs || return 0
    stopping=1
    say "stopping the nodes; press Ctrl-C again to kill them"
    signal_all TERM
    while any_runs; do
        pause 0.1
        if [ "$SECONDS" -ge "$patience" ]; then
            say "still running after $stop_patience_s s: killing them" >&2
            signal_all KILL
        fi
    done
    pid=()
    say "stopped"
}

say_what_to_try() {
    cat <<TRY
Try, in another terminal:
  $bin task submit -q mail --payload hello -p ${client[1]}
  $bin task claim -q mail -p ${client[3]}
  $bin cluster status -p ${client[1]}
  kill -9 ${pid[2]}      # node 2; the others keep serving
See cluster/README.md for more. Press Ctrl-C to stop all nodes.
TRY
}

# Reports each node that exits, with the command to restart it.
watch_nodes() {
    local node
    while [ "$stopping" -eq 0 ]; do
        any_runs || fail "all nodes have exited"
        for node in "${!pid[@]}"; do
            if runs "${pid[$node]}"; then continue; fi
            unset "pid[$node]"
            command_of "$node"
            say "node $node has exited; its log is ${log[$node]}. To restart it, run in another terminal:"
            say "  cd $PWD && ${command[*]}"
        done
        pause 0.3
    done
}

fresh=no
for argument in "$@"; do
    case $argument in
        --fresh) fresh=yes ;;
        -h | --help)
            sed -n '2,/^set/s/^# \{0,1\}//p' "$0"
            exit 0
            ;;
        *) fail "unknown argument $argument; the only option is --fresh" ;;
    esac
done
[[ $offset =~ ^[0-9]+$ ]] || fail "CLUSTER_PORT_OFFSET=$offset: must be a number"

for node in "${nodes[@]}"; do
    client[node]=$(($(port_of "$node" listen) + offset))
    peer[node]=$(($(port_of "$node" peer-listen) + offset))
    http[node]=$(($(port_of "$node" http-listen) + offset))
    log[node]=$data/node$node.log
done
trap on_signal INT TERM HUP
# A node that exits during a probe must not end this script.
trap : PIPE
# The nodes must not outlive this script, however it exits.
trap 'signal_all KILL' EXIT

bin=${CORNDOGS_BIN:-}
[ -n "$bin" ] || build || [ "$stopping" -gt 0 ] || fail "the build failed"
if [ "$stopping" -gt 0 ]; then exit 0; fi
[ -x "$bin" ] || fail "$bin does not exist or is not executable"
unset CORNDOGS_ADDRESS
# These options must differ between nodes.
for name in CONFIG NODE_ID MEMBERS DATA_DIR LISTEN PEER_LISTEN HTTP_LISTEN ADMIN_LISTEN; do
    name=CORNDOGS_$name
    [ -z "${!name:-}" ] || say "$name is ignored: each node is configured by its own file, such as cluster/node1.toml" >&2
    unset "$name"
done
check_ports
if [ "$fresh" = yes ]; then rm -rf "$data"/node*; fi
mkdir -p "$data"
# From here on Ctrl-C may interrupt any command, so the loops check $stopping instead.
set +e
for node in "${nodes[@]}"; do start "$node"; done
wait_until_ready
if [ "$stopping" -eq 0 ]; then
    say "ready: 127.0.0.1:${client[1]}, ${client[2]} and ${client[3]} serve; logs and data are in $data"
    say
    "$bin" cluster status -a "127.0.0.1:${client[1]}"
    say
    say_what_to_try
    watch_nodes
fi
stop_all
