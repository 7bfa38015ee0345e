#!/usr/bin/env bash
# Installs what the tests need, if it is missing. tests/run.sh calls this while Rust compiles.
#   tests/install.sh VENV [--full|--kubernetes]
set -euo pipefail
cd "$(dirname "$0")/.."

venv=$1

# python_packages FILE: installs a file of requirements, unless the same content was installed before.
python_packages() {
    local installed=$venv/installed-$1
    cmp -s "tests/python/$1" "$installed" && return
    [ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r "tests/python/$1"
    cp "tests/python/$1" "$installed"
}

# unavailable REASON: tests skip themselves if a program is missing, which must not go unnoticed in CI.
unavailable() {
    if [ "${CI:-}" = true ]; then
        echo "error: $1; CI must not skip the tests that need them" >&2
        exit 1
    fi
    echo "$1; the tests that need them are skipped"
}

# Chromium for the dashboard, Prometheus and strace for the alerts, PostgreSQL, GORM and proxies for the relay,
# lintian for the Debian package, ip for the pods, and jq for the manual: PyPI has none of them.
system_packages() {
    local missing=()
    command -v jq >/dev/null || missing+=(jq)
    command -v chromium >/dev/null || missing+=(chromium)
    command -v promtool >/dev/null || missing+=(prometheus)
    command -v lintian >/dev/null || missing+=(lintian)
    command -v ip >/dev/null || missing+=(iproute2)
    command -v strace >/dev/null || missing+=(strace)
    command -v initdb >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
    for proxy in pgbouncer nginx haproxy; do
        PATH=$PATH:/usr/sbin command -v $proxy >/dev/null || missing+=("$proxy")
    done
    [ -d /usr/share/gocode/src/github.com/jinzhu/gorm ] || missing+=(golang-github-jinzhu-gorm-dev)
    [ ${#missing[@]} = 0 ] && return
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        unavailable "these packages are missing, and installing them requires root and apt-get: ${missing[*]}"
        return
    fi
    if ! { apt-get update -qq && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null; }; then
        unavailable "these packages could not be installed: ${missing[*]}"
    fi
}

# Helm, and the packages that read its output.
chart_tools() {
    python_packages requirements-full.txt
    if [ ! "$venv/bin/helm" -nt tests/python/support/helm.txt ]; then
        "$venv/bin/python" tests/python/support/get_helm.py "$venv/bin"
    fi
}

# The clients in Go and TypeScript, and their adapters for the client contract.
other_clients() {
    PATH=$(tests/languages.sh)
    clients/go/build.sh
    clients/typescript/build.sh
}

python_packages requirements.txt
# The tests write no bytecode, so each of their worker processes would compile the client again.
"$venv/bin/python" -m compileall -q -f --invalidation-mode checked-hash clients/python/corndogs_client
case "${2:-}" in
--full)
    system_packages
    chart_tools
    other_clients
    ;;
--kubernetes) chart_tools ;;
esac
