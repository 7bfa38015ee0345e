#!/usr/bin/env bash
# Installs what the tests need, if it is missing. Only system packages are installed outside the source tree.
#   tests/install.sh VENV [--python|--kubernetes|--full]
set -euo pipefail
cd "$(dirname "$0")/.."

venv=$1

# macOS's own python3 is too old, and Debian packages ensurepip separately. The pinned grpcio-tools and numpy have
# wheels only up to Python 3.13.
create_venv() {
    local python preferred=python3
    python3 -c 'import sys; sys.exit(sys.version_info >= (3, 14))' 2>/dev/null || preferred=python3.13
    for python in "$preferred" python3.{13,12,11,10} python3 python3.{14,15}; do
        if "$python" -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 10))' 2>/dev/null; then
            "$python" -m venv --clear "$venv"
            return
        fi
    done
    echo "error: the tests need Python 3.10 or newer, with its modules venv and ensurepip" >&2
    echo "hint: run 'apt-get install python3-venv' on Debian and Ubuntu, or 'brew install python' on macOS" >&2
    exit 1
}

# python_packages FILE: creates the environment again if the requirements have changed, so that no removed package remains.
python_packages() {
    local wanted
    wanted=$(cat "tests/python/$1" tests/python/requirements.txt tools/manual/requirements.txt)
    [ "$(cat "$venv/installed.txt" 2>/dev/null)" = "$wanted" ] && return
    if [ -n "$(ls -A "$venv" 2>/dev/null)" ] && [ ! -f "$venv/pyvenv.cfg" ]; then
        echo "error: $venv is not a virtual environment; delete it, or name another directory" >&2
        exit 1
    fi
    create_venv
    # Python compiles the few modules that the tests import on first use.
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile -r "tests/python/$1"
    echo "$wanted" >"$venv/installed.txt"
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
# lintian for the Debian package, ip for the pods, Redis for Celery and Sidekiq, and curl and jq for the manual: PyPI has none of them.
system_packages() {
    local missing=()
    command -v curl >/dev/null || missing+=(curl)
    command -v jq >/dev/null || missing+=(jq)
    command -v chromium-headless-shell >/dev/null || missing+=(chromium-headless-shell)
    command -v promtool >/dev/null || missing+=(prometheus)
    command -v lintian >/dev/null || missing+=(lintian)
    command -v ip >/dev/null || missing+=(iproute2)
    command -v redis-server >/dev/null || missing+=(redis-server)
    command -v strace >/dev/null || missing+=(strace)
    command -v initdb >/dev/null || compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
    for proxy in pgbouncer nginx haproxy; do
        PATH=$PATH:/usr/sbin command -v $proxy >/dev/null || missing+=("$proxy")
    done
    [ -d /usr/share/gocode/src/github.com/jinzhu/gorm ] || missing+=(golang-github-jinzhu-gorm-dev)
    [ ${#missing[@]} = 0 ] && return
    # Debian starts the services of several of these packages.
    if [ "${CI:-}" != true ] && [ "${INSTALL_SYSTEM_PACKAGES:-}" != true ]; then
        unavailable "system packages are missing"
        echo "hint: pass --install-system-packages as root, or run: apt-get install --no-install-recommends ${missing[*]}"
        return
    fi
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

# The clients in Go, TypeScript and Ruby, and their adapters for the client contract.
other_clients() {
    PATH=$(tests/languages.sh)
    clients/go/build.sh
    clients/typescript/build.sh
    clients/ruby/install.sh
}

case "${2:-}" in
"") python_packages requirements.txt ;;
--full)
    system_packages
    chart_tools
    other_clients
    ;;
--python) python_packages requirements-full.txt ;;
--kubernetes) chart_tools ;;
esac
