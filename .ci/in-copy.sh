#!/usr/bin/env bash
# Usage: .ci/in-copy.sh DIRECTORY COMMAND…
#
# Runs a command in DIRECTORY/tree, a copy of the working tree with its uncommitted changes, but without ignored files.
# Only builds and tools remain from an earlier run.
#
# Cargo detects changes by modification time, so checkouts must never share a target directory. Here, git compares
# contents instead, and rewrites each file that differs. Cargo then rebuilds the crates that use such a file.
set -euo pipefail

mkdir -p "$1"
cache=$(cd "$1" && pwd)
origin=$(cd "$(dirname "$0")/.." && pwd)
shift
# Child processes inherit the lock, so the sources cannot change under a build that outlives an interrupted run.
exec 9>"$cache/lock"
flock --nonblock 9 || { echo "waiting for another run; 'fuser -v $cache/lock' lists its processes" >&2 && flock 9; }
# In a git hook, these variables would direct the following commands at the original repository.
# shellcheck disable=SC2046
unset $(git rev-parse --local-env-vars)

builds=(target/{debug,doc,.rustdoc_fingerprint.json})
tools=(target/{venv-quick,venv-tests,languages,ruby,mypy,packaging-tools} {clients/typescript,tools/dashboard}/node_modules)

# Prints a commit of the working tree. A new index has no modification times, so git reads every file.
snapshot() (
    export GIT_INDEX_FILE=$cache/snapshot-index
    rm -f "$GIT_INDEX_FILE"{,.lock}
    cd "$origin" && git read-tree HEAD && git add --all &&
        git -c user.name=gate -c user.email=gate@localhost commit-tree -p HEAD -m "Working tree" "$(git write-tree)"
)

check_out() {
    local commit kept=("${builds[@]}" "${tools[@]}")
    commit=$(snapshot)
    git init --quiet
    rm -f .git/index.lock
    git fetch --quiet --update-shallow "$origin" "$commit"
    # After the cache was restored from an archive, git would otherwise rewrite identical files too.
    git update-index -q --refresh || true
    git checkout --quiet --force --detach "$commit"
    git clean -ffdxq "${kept[@]/#/--exclude=/}"
}

# expire NAME KEY PATH…: deletes the paths if the key has changed since the last run.
expire() {
    local file=$cache/$1.key
    [ "$(cat "$file" 2>/dev/null)" != "$2" ] || return 0
    echo "cache: starting without $1"
    rm -rf "$file" "${@:3}"
    echo "$2" >"$file"
}

versions() {
    local program
    pwd
    for program in "$@"; do
        { command -v "$program" && "$program" --version; } || true
    done
}

contents() {
    git ls-files --stage -- "$@"
}

expire_outdated() {
    # If the clock has moved back, changed files look older than their builds.
    [ -z "$(find target/debug/build -newermt now -print -quit 2>/dev/null)" ] || rm -f "$cache/builds.key"
    expire builds "$(versions rustc cc && contents Cargo.lock)" "${builds[@]}"
    expire tools "$(versions python3 node && contents '*requirements*.txt' '*install.sh' tests/languages.sh '*/helm.txt' \
        'packaging/*.txt' {clients/typescript,tools/dashboard}/'package*.json')" "${tools[@]}"
    # Cargo keeps the files that a build script no longer generates, and the executables of deleted targets.
    expire generated-code "$(contents '*.proto' '*/build.rs')" target/debug/build/{corndogs,jepsen}*
    find target/debug{,/examples} -maxdepth 1 -type f -regextype egrep ! -regex '.*-[0-9a-f]{16}(\.[a-z]+)?' -delete 2>/dev/null || true
}

mkdir -p "$cache/tree"
cd "$cache/tree"
echo "running in $PWD"
check_out
expire_outdated
CARGO_TARGET_DIR=$PWD/target exec "$@"
