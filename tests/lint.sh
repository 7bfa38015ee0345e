#!/usr/bin/env bash
# Usage: tests/lint.sh [sources] [reference] [manual] [macos] [oldest-rust] [LINTER…]
#
# Runs the deterministic checks. The default is `sources reference`.
#   sources       formatters, linters, type checkers, dependencies, planted patches and test collection
#   reference     builds the server, and checks that docs/reference is up to date
#   manual        checks the links and the site of the manual
#   macos         checks on Linux that the server and the core tests compile for macOS
#   oldest-rust   checks that they and the Rust client compile with the declared rust-version
# `sources` consists of these linters, and rustdoc:
#   clippy rustfmt planted shell deny shared-build collection python go typescript dashboard ruby
# `clippy-engine` is the part of `clippy` that covers the engine and the log.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/parts.sh

target=$(target_directory)
venv=$target/venv-tests

run_check() {
    local name
    case $1 in
    sources) for name in rustfmt planted shell deny shared-build collection python go typescript dashboard ruby; do run_check $name; done ;;
    clippy) part "Clippy" clippy ;;
    clippy-engine) part "Clippy" cargo clippy --locked -p corndogs-engine -p corndogs-log --all-targets -- -D warnings ;;
    rustfmt) part "rustfmt" cargo fmt --all --check ;;
    planted) part "Planted patches" planted_patches ;;
    shell) part "Shell" shell_scripts ;;
    deny) part "cargo-deny" "$venv/bin/cargo-deny" --locked check --hide-inclusion-graph bans licenses sources ;;
    shared-build) part "Shared build" shared_build ;;
    collection) part "Test collection" collect_tests ;;
    python) part "Python" python_client ;;
    go) part "Go" with_languages clients/go/lint.sh ;;
    typescript) part "TypeScript" with_languages clients/typescript/lint.sh ;;
    dashboard) part "Dashboard" with_languages tools/dashboard/lint.sh ;;
    ruby) part "Ruby" clients/ruby/lint.sh ;;
    reference | manual | macos | oldest-rust) part "$1" "$1" ;;
    *) sed -n '2,/^set/s/^# \{0,1\}//p' tests/lint.sh >&2 && exit 2 ;;
    esac
}

clippy() {
    cargo clippy --locked --workspace --all-targets --features corndogs-client/tls -- -D warnings
}

clippy_and_rustdoc() {
    clippy
    # Naming an example enables the features of dev-dependencies, so rustdoc reuses the dependencies that Clippy has checked.
    RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --lib --bin simulation --example hello \
        --features corndogs-client/tls --no-deps --document-private-items
}

# A planted bug is useless once its patch no longer applies.
planted_patches() {
    local patch
    for patch in tests/planted/*.patch; do
        git apply --check "$patch"
    done
}

shell_scripts() {
    "$venv/bin/shellcheck" --external-sources --exclude SC2329 .ci/run {.ci,packaging,cluster,statefulset,tests,examples,examples/orders-java,clients/python,clients/ruby,tools/dashboard,tests/python/languages/mixed_pipeline}/*.sh
}

dependency_features() {
    cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed 's/ (\*)$//' | sort -u
}

shared_build() {
    local server core all different
    server=$(dependency_features --edges no-dev)
    core=$(dependency_features "${quick_packages[@]}")
    all=$(dependency_features "${shared_packages[@]}")
    different=$(comm -23 <(sort -u <<<"$server"$'\n'"$core") - <<<"$all")
    [ -n "$different" ] || return 0
    printf 'error: the tests would compile these crates again, with more features:\n%s\n' "$different" >&2
    echo "hint: enable those features in the top-level Cargo.toml" >&2
    return 1
}

collect_tests() {
    "$venv/bin/python" -m pytest --collect-only -qq -p no:cacheprovider | sed '/\.py: [0-9]*$/d'
    # Only tests/release.sh runs these.
    "$venv/bin/python" -m pytest --collect-only -qq -p no:cacheprovider tests/single-sign-on | sed '/\.py: [0-9]*$/d'
}

python_client() {
    local examples=("$PWD"/examples/*/*.py) ruff_options=(--no-cache --config pyproject.toml)
    cd clients/python
    "$venv/bin/ruff" check "${ruff_options[@]}" . "${examples[@]}"
    "$venv/bin/ruff" format "${ruff_options[@]}" --check . "${examples[@]}"
    "$venv/bin/mypy" --strict --cache-dir "$target/mypy" corndogs_client generate.py "${examples[@]}"
}

with_languages() {
    PATH=$(tests/languages.sh)
    "$@"
}

reference() {
    cargo build
    CORNDOGS_BIN=$target/debug/corndogs "$venv/bin/python" -m pytest -q -p no:cacheprovider tests/python/docs/test_reference.py -k up_to_date
}

manual() {
    "$venv/bin/python" -m pytest -q -rfEs -p no:cacheprovider tests/python/docs/test_{links,site,tour}.py
}

# Checks only Rust code: linking, and the C code of mimalloc, need Apple's SDK. The workflow's macOS job covers those.
macos() {
    local triple=aarch64-apple-darwin tools=$target/macos version
    if [ ! -d "$(rustc --print target-libdir --target $triple)" ]; then
        version=$(rust_version Cargo.toml)
        [ -d "$tools/rust-$version" ] || micromamba create --quiet --yes --prefix "$tools/rust-$version" -c conda-forge "rust=$version" "rust-std-$triple=$version" ||
            { echo "error: first run: rustup target add $triple" >&2 && return 1; }
        PATH=$tools/rust-$version/bin:$PATH
    fi
    # The cc crate takes this stub for MSVC, for which mimalloc builds as C++.
    CC_aarch64_apple_darwin=true CXX_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
        cargo check --locked --target $triple --target-dir "$tools" "${quick_packages[@]}" --bins --tests
}

oldest-rust() {
    check_with_rust_version Cargo.toml "${quick_packages[@]}" --bins --tests
    check_with_rust_version clients/rust/Cargo.toml -p corndogs-client --features tls
}

rust_version() {
    sed -n 's/^rust-version = "\(.*\)"/\1/p' "$1"
}

# check_with_rust_version MANIFEST CARGO_OPTION…
check_with_rust_version() (
    local version tools=$target/oldest-rust
    version=$(rust_version "$1")
    if RUSTUP_AUTO_INSTALL=0 rustup run "$version" rustc --version 2>/dev/null; then
        export RUSTUP_TOOLCHAIN=$version
    elif [[ $(rustc --version) != "rustc $version."* ]]; then
        command -v micromamba >/dev/null || { echo "error: first run: rustup toolchain install $version" >&2 && return 1; }
        [ -d "$tools/$version" ] || micromamba create --quiet --yes --prefix "$tools/$version" -c conda-forge "rust=$version"
        PATH=$tools/$version/bin:$PATH
    fi
    rustc --version | grep -F "rustc $version"
    cargo check --locked --target-dir "$tools" "${@:2}"
)

[ $# -gt 0 ] || set -- sources reference
# The other checks, and the installation of their tools, use only one processor.
[[ $* != *sources* ]] || background_part "Clippy and rustdoc" clippy_and_rustdoc
needs_packages=' (sources|reference|manual|shell|deny|collection|python) '
[[ ! " $* " =~ $needs_packages ]] || prerequisite "Packages" tests/install.sh "$venv" --python
for check in "$@"; do run_check "$check"; done
report
