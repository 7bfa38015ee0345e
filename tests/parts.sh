# shellcheck shell=bash
# Runs the named parts of a test script, and reports their results and times. Like its callers, it works with macOS's bash 3.2.

summary=
failed=
background_jobs=()
background_logs=()

# record RESULT NAME DETAILS
record() {
    summary+=$(printf '%-8s %-22s %s' "$@")$'\n'
    [ "$1" != FAILED ] || failed+="${failed:+, }$2"
}

# part NAME COMMAND…: runs the command in a subshell, which ends at the first error. Later parts still run.
part() {
    local name=$1 result=ok TIMEFORMAT='%0R %0U %0S' timing status elapsed user system
    shift
    printf '\n== %s\n' "$name"
    timing=$(mktemp)
    # `|| result=FAILED` would disable `set -e` in the command.
    set +e
    { time { (set -e && "$@") 2>&3 3>&-; }; } 3>&2 2>"$timing"
    status=$?
    set -e
    [ $status = 0 ] || result=FAILED
    read -r elapsed user system <<<"$(tail -n 1 "$timing")"
    rm "$timing"
    record $result "$name" "$(printf '%4d s, %4d s of CPU time' "$elapsed" $((user + system)))"
}

# background_part NAME COMMAND…: a part that runs beside the following ones. `report` waits for it, and prints its output.
background_part() {
    local log
    log=$(mktemp)
    part_with_own_summary "$log.summary" "$@" >"$log" 2>&1 &
    background_jobs+=($!)
    background_logs+=("$log")
}

part_with_own_summary() {
    local summary='' failed=''
    part "${@:2}"
    printf '%s' "$summary" >"$1"
    [ -z "$failed" ]
}

wait_for_background_parts() {
    local index log
    for ((index = 0; index < ${#background_jobs[@]}; index++)); do
        log=${background_logs[index]}
        wait "${background_jobs[index]}" || failed+="${failed:+, }$(sed -n '2s/^== //p' "$log")"
        cat "$log"
        summary+="$(cat "$log.summary"), in the background"$'\n'
        rm "$log" "$log.summary"
    done
}

# prerequisite NAME COMMAND…: a part without which the later ones cannot run.
prerequisite() {
    local failed_before=$failed
    part "$@"
    [ "$failed" = "$failed_before" ] || report
}

# skipped NAME REASON: CI must run everything, so a skip is a failure there.
skipped() {
    if [ "${CI:-}" = true ]; then
        record FAILED "$1" "CI must not skip this: $2"
    else
        record SKIPPED "$1" "$2"
    fi
}

# Prints the summary, and exits if a part has failed.
report() {
    wait_for_background_parts
    printf '\n== summary\n%s' "$summary"
    if [ -n "$failed" ]; then
        printf 'FAILED after %d s: %s\n' "$SECONDS" "$failed"
        exit 1
    fi
    printf 'passed in %d s\n' "$SECONDS"
}

# Cargo's output directory, which also holds the tests' tools. The checks of the manual work without Cargo.
target_directory() {
    command -v cargo >/dev/null || { echo "${CARGO_TARGET_DIR:-$PWD/target}" && return; }
    cargo metadata --no-deps --format-version 1 | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'
}

# The Cargo targets of the core tests.
# shellcheck disable=SC2034
quick_packages=(-p corndogs -p corndogs-engine -p corndogs-log) quick_targets=(--lib --test e2e --test cluster)
# These packages share the build of `cargo run`. The simulation cannot, because it needs Tokio's simulated clock.
# shellcheck disable=SC2034
shared_packages=(--workspace --exclude simulation)
