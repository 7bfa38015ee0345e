#!/usr/bin/env bash
# Usage: tests/check.sh [--dry-run] [BASE]
#
# Runs the linters and tests for the files that differ from BASE, including uncommitted and untracked ones.
# The default BASE is the upstream branch, or else origin/HEAD or main. --dry-run only prints the selection.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/parts.sh

# The first row that matches a file applies.
#   lint     checks of tests/lint.sh
#   core     the core tests
#   server   the core tests, rustfmt, and the checks of the planted patches and the generated reference
#   fast     parts of tests/run.sh, without their slow tests
#   whole    parts of tests/run.sh, with them
#   ci       related parts that take too long, or need system packages
select_for() {
    case $1 in
    README.md)                               lint manual; core; ci docs ;;
    docs/reference/* | tools/manual/*.py | tools/manual/*.in)
                                             lint manual reference; ci docs ;;
    *.md | docs/* | mkdocs.yml | tools/manual/*)
                                             lint manual; ci docs ;;
    tools/dashboard/* | crates/server/src/http/dashboard/*.[jt]s)
                                             lint dashboard; ci dashboard ;;
    tests/check.sh)                          lint shell; fast tests/python/test_check_selection.py ;;
    *.sh | .ci/run)                          lint shell ;;

    proto/* | crates/protocol/* | clients/python/corndogs_client/_proto/*)
                                             server; lint clippy; fast protocol clients/python/tests/test_package.py; ci e2e clients ;;
    crates/engine/* | crates/log/*)          server; lint clippy-engine; fast crates/engine; ci e2e cluster simulation ;;
    crates/server/src/http/dashboard/*.css)  ci dashboard ;;
    crates/*/*)                              server; lint clippy; fast "$(directory 2 "$1")"; ci e2e cluster simulation ;;
    src/*)                                   server; lint clippy; fast src tests/e2e/cli; ci cli ;;
    Cargo.* | clippy.toml | deny.toml)       server; lint clippy deny shared-build ;;

    tests/e2e/*/* | tests/cluster/*/*)       lint rustfmt clippy; fast "$(directory 3 "$1")" ;;
    tests/e2e/* | tests/cluster/* | tests/common/* | tests/formats/*)
                                             lint rustfmt clippy; core; ci e2e cluster ;;
    tests/simulation/* | jepsen-lite/*)      lint rustfmt clippy; ci simulation jepsen-lite ;;
    tests/planted/*)                         lint planted ;;
    tests/single-sign-on/*)                  lint collection dashboard ;;
    tests/clients/*)                         lint collection; ci clients ;;
    tests/python/kubernetes/real/*)          lint collection ;;
    tests/python/test_*.py | tests/python/*/test_*.py)
                                             whole "$1" ;;
    tests/python/protocol/*)                 fast protocol ;;
    tests/python/* | pytest.ini)             lint collection ;;

    clients/python/*/test_*.py)              lint python; whole "$1" ;;
    clients/python/*)                        lint python; fast python; ci clients applications ;;
    clients/rust/src/*)                      server; lint clippy; fast rust tests/e2e/workers; ci clients cli ;;
    clients/rust/*)                          lint rustfmt clippy; fast rust; ci clients ;;
    clients/go/*)                            lint go; whole tests/python/languages/test_go.py::test_its_own_tests; ci clients languages ;;
    clients/typescript/*)                    lint typescript; whole tests/python/languages/test_typescript.py::test_its_own_tests; ci clients languages ;;
    clients/ruby/*)                          lint ruby; whole tests/python/languages/test_sidekiq.py::test_the_gems_own_tests_pass; ci clients languages ;;

    statefulset/*)                           whole tests/python/kubernetes/test_chart.py; ci kubernetes alerts ;;
    examples/*.py)                           lint python; ci docs python ;;
    *)                                       unchecked+=" $1" ;;
    esac
}

linters='' needs_core=false fast_parts='' whole_parts='' ci_parts='' unchecked=''
lint() { linters+=" $*"; }
core() { needs_core=true; }
server() { core && lint rustfmt planted reference; }
fast() { fast_parts+=" $*"; }
whole() { whole_parts+=" $*"; }
ci() { ci_parts+=" $*"; }

# directory DEPTH PATH
directory() {
    cut -d / -f "1-$1" <<<"$2"
}

usage() {
    sed -n '2,/^set/s/^# \{0,1\}//p' tests/check.sh
}

default_base() {
    local name
    for name in '@{upstream}' origin/HEAD main; do
        git rev-parse --verify --quiet --abbrev-ref "$name" 2>/dev/null && return
    done
    echo "error: this branch has no upstream; name a base, such as origin/main" >&2
    return 2
}

# unique WORDS: sorted, and without the paths that the change has deleted.
unique() {
    local word kept=''
    for word in $(tr ' ' '\n' <<<"$1" | LC_ALL=C sort -u); do
        [[ $word = */* && ! -e ${word%%::*} ]] || kept+="${kept:+ }$word"
    done
    echo "$kept"
}

# step NAME SCRIPT [ARGUMENT…]
step() {
    if $is_planning; then echo "run: ${*:2}"; else part "$@"; fi
}

# shellcheck disable=SC2086 # The lists are words.
steps() {
    [ -z "$linters" ] || step "Linters" tests/lint.sh $linters
    ! $needs_core || step "Core tests" tests/run.sh
    [ -z "$fast_parts" ] || step "Fast tests" tests/run.sh --fast $fast_parts
    [ -z "$whole_parts" ] || step "Other tests" tests/run.sh $whole_parts
}

base='' is_dry_run=false
for argument in "$@"; do
    case $argument in
    -h | --help) usage && exit ;;
    --dry-run) is_dry_run=true ;;
    *)
        [[ -z $base && $argument != -* ]] || { echo "error: unexpected argument: $argument" >&2 && usage >&2 && exit 2; }
        base=$argument
        ;;
    esac
done
[ -n "$base" ] || base=$(default_base)
# Commits that only the base has are not part of the change.
fork=$(git merge-base "$base" HEAD) || { echo "error: $base is not a commit that shares history with HEAD" >&2 && exit 2; }
files=$(git -c core.quotePath=false diff --name-only --no-renames "$fork" -- && git -c core.quotePath=false ls-files --others --exclude-standard)
[ -n "$files" ] || { echo "no file differs from $base; to check commits, name an earlier base, such as HEAD~" && exit; }

while IFS= read -r file; do select_for "$file"; done <<<"$files"
[[ "$linters " != *" clippy "* ]] || linters=${linters// clippy-engine/}
linters=$(unique "$linters") fast_parts=$(unique "$fast_parts") whole_parts=$(unique "$whole_parts") ci_parts=$(unique "$ci_parts")

echo "files that differ from $base: $(grep -c '' <<<"$files")"
is_planning=true
steps
[ -z "$unchecked" ] || echo "no check here for:$unchecked"
echo "left to CI: the rest of .ci/run${ci_parts:+, especially tests/run.sh $ci_parts}"
! $is_dry_run || exit 0
# These would make the tests accept any output, or omit some.
unset UPDATE_GOLDENFILES PYTEST_ADDOPTS
is_planning=false
steps
report
