#!/usr/bin/env bash
# Plants each bug of this directory into a copy of the source tree, and reports what catches it: a seed of the simulation, or, if
# none can, the unit tests that the patch's second line names.
#   tests/planted/run.sh [NAME…]      SEEDS=200 tries more seeds than 60
set -euo pipefail
cd "$(dirname "$0")/../.."

tree=${CARGO_TARGET_DIR:-$PWD/target}/planted
# In a shared directory, Cargo would later take a build with a planted bug for that of the working tree.
target=$tree-target
git worktree remove --force "$tree" 2>/dev/null || true
git worktree add --quiet --force --detach "$tree" HEAD
trap 'git worktree remove --force "$tree"' EXIT

# Prints the first seed that fails, and why. Returns 1 if none fails.
simulation() {
    local said mode seed
    mode=$(sed -n '2s/^Simulation: //p' "$patch")
    # Unoptimized, because an optimized build cannot be incremental, and each bug needs a build.
    (cd "$tree" && cargo build --quiet --locked --package simulation --target-dir "$target") || exit
    for ((seed = 0; seed < ${SEEDS:-60}; seed++)); do
        said=$("$target/debug/simulation" --quiet --seed "$seed" ${mode:+"$mode"} 2>&1) && continue
        # On a slow machine, a seed can exceed its CPU time without any bug.
        if grep '^the seed did not finish: it used a processor' <<<"$said" >&2; then continue; fi
        printf 'simulation, seed %s: %s' "$seed" "$(grep -m1 -v '^trace \|^count \|^$' <<<"$said")"
        return
    done
    return 1
}

# Prints how many unit tests of the patched crate fail, and the first of them. Returns 1 if none fails.
unit_tests() {
    local said crate
    crate=$(sed -n 's#^--- a/crates/\([a-z]*\)/.*#corndogs-\1#p' "$patch" | head -n 1)
    if said=$(cd "$tree" && cargo test --quiet --locked --package "$crate" --lib --target-dir "$target" "$1" -- --include-ignored 2>&1); then
        return 1
    fi
    grep -q '^test result: FAILED' <<<"$said" || { echo "$said" >&2 && exit 2; }
    printf 'cargo test -p %s --lib %s, %s;%s' "$crate" "$1" "$(grep -o '[0-9]\+ failed' <<<"$said")" "$(grep -m1 '^    [a-z_:]*$' <<<"$said")"
}

names=("$@")
[ ${#names[@]} -gt 0 ] || names=($(basename -s .patch "$PWD"/tests/planted/*.patch))
missed=0
for name in "${names[@]}"; do
    patch=$PWD/tests/planted/$name.patch
    git -C "$tree" checkout --quiet .
    git -C "$tree" apply "$patch"
    filter=$(sed -n '2s/^Unit tests: //p' "$patch")
    if caught=$(if [ -n "$filter" ]; then unit_tests "$filter"; else simulation; fi); then
        printf '%-28s %s\n' "$name" "$caught"
    else
        printf '%-28s NOT CAUGHT\n' "$name"
        missed=$((missed + 1))
    fi
done
exit $((missed > 0))
