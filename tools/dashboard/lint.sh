#!/usr/bin/env bash
# Usage: tools/dashboard/lint.sh [--fix]
#
# Checks the format, lints and types of the dashboard's scripts, except those in exempt.txt. --fix formats them first.
set -euo pipefail
cd "$(dirname "$0")/../.."

dashboard=crates/server/src/http/dashboard
tools=tools/dashboard
exempt=$tools/exempt.txt
node_scripts=("$tools"/*.js tests/single-sign-on/*.js)

case $* in
"") format=--check ;;
--fix) format=--write ;;
*) echo "usage: $tools/lint.sh [--fix]" >&2 && exit 2 ;;
esac

install_tools() (
    cd $tools
    if ! cmp -s package-lock.json node_modules/.installed; then
        npm ci --ignore-scripts --include=dev --loglevel=error >&2
        cp package-lock.json node_modules/.installed
    fi
)

scripts() (
    cd $dashboard
    find . \( -name '*.js' -o -name '*.ts' \) ! -path './vendor/*.js' | cut -c 3- | sort
)

# reject_matches PROBLEM GREP_ARGUMENT…
reject_matches() {
    local lines
    lines=$(grep "${@:2}") || return 0
    printf 'error: %s:\n%s\n' "$1" "$lines" >&2
    return 1
}

reject_matches "the lock file must not name a registry" '"resolved"' {$tools,tests/single-sign-on}/package-lock.json
reject_matches "$exempt lists files that don't exist" -vxFf <(scripts) $exempt
for commit in $(git log --format=%h --diff-filter=AM -- $exempt); do
    reject_matches "$exempt may only shrink, but has grown since $commit" -vxFf <(git show "$commit:$exempt") $exempt
done

checked=()
while read -r script; do
    grep -qxF "$script" $exempt || checked+=("$dashboard/$script")
done < <(scripts)

install_tools
PATH=$PWD/$tools/node_modules/.bin:$PATH
status=0
prettier --config $tools/prettier.config.js "$format" "${checked[@]}" "${node_scripts[@]}" || status=1
# ESLint ignores the type declarations.
eslint --config $tools/eslint.config.js --max-warnings 0 --no-warn-ignored "${checked[@]}" "${node_scripts[@]}" || status=1
node $tools/check-types.js "${checked[@]}" || status=1
exit $status
