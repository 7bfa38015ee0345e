#!/usr/bin/env bash
# Installs Ruby from conda-forge, and Sidekiq, Active Job and RuboCop from Debian, into target/ruby. It needs neither
# RubyGems nor root. Afterwards, target/ruby/ruby7 and target/ruby/ruby8 run Ruby with that major version of Sidekiq.
set -euo pipefail
cd "$(dirname "$0")"

gem=$PWD
tools=$(cd ../.. && pwd)/target/ruby
stamp="$gem $(cksum <install.sh)"

installed() {
    [ -x "$tools/ruby$1" ] && [ "$(cat "$tools/installed$1.txt" 2>/dev/null)" = "$stamp" ]
}

if installed 7 && installed 8; then
    exit 0
fi

sidekiq=(ruby-{sidekiq,redis-client,connection-pool,rack})
active_job=(ruby-{activejob,activesupport,globalid,concurrent,i18n,tzinfo})
rubocop=(rubocop ruby-{rubocop-ast,whitequark-parser,ast,parallel,progressbar,rainbow,regexp-parser,unicode-display-width})
gems=usr/share/rubygems-integration/all
keyring=/usr/share/keyrings/debian-archive-keyring.gpg

# shellcheck disable=SC2016
mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' 2>/dev/null | grep '/debian/$' | sed -n 1p) || true
if [ -z "$mirror" ] || ! command -v micromamba >/dev/null; then
    echo "the tests of the Ruby gem need micromamba, and a Debian mirror in apt's sources" >&2
    # In CI, a missing tool must not go unnoticed.
    [ "${CI:-}" != true ]
    exit
fi

retry() {
    "$@" || { sleep 3 && "$@"; } || { sleep 10 && "$@"; }
}

install_ruby() {
    rm -rf "$tools/conda"
    micromamba create --quiet --yes --prefix "$tools/conda" -c conda-forge ruby=3.4
}

# unpack MAJOR SUITE PACKAGE…: uses its own package lists, and fails unless the suite has that version of Sidekiq.
unpack() (
    local root=$tools/sidekiq$1 apt=$tools/apt$1 package
    local options=(-qq -o "Dir::Etc::SourceList=$apt/sources.list" -o Dir::Etc::SourceParts=/dev/null
        -o "Dir::State::Lists=$apt/lists" -o Dir::State::status=/dev/null -o "Dir::Cache=$apt"
        -o Dir::Cache::pkgcache=pkgcache.bin -o Acquire::Retries=3 -o Acquire::Check-Valid-Until=false
        -o "APT::Sandbox::User=$(id -un)" -c "$apt/apt.conf")
    rm -rf "$root" "$apt"
    mkdir -p "$root" "$apt/lists/partial" && cd "$apt" || exit
    echo "deb [signed-by=$keyring target=Packages] $mirror $2 main" >sources.list
    # These hooks maintain the system's caches.
    printf '#clear APT::Update::%s;\n' Post-Invoke Post-Invoke-Success >apt.conf
    apt-get "${options[@]}" update && apt-get "${options[@]}" download "${@:3}" || exit
    for package in *.deb; do
        dpkg -x "$package" "$root" || exit
    done
    rm -rf "$apt"
    compgen -G "$root/$gems/gems/sidekiq-$1.*" >/dev/null
)

# No stable release of Debian has Sidekiq 8 yet.
unpack_sidekiq8() {
    unpack 8 forky "${sidekiq[@]}" || unpack 8 sid "${sidekiq[@]}"
}

# Sidekiq is on the load path, because Debian's gemspec requires a newer json than Ruby's own.
write_wrapper() {
    local libraries
    libraries=$(printf '%s:' "$gem/lib" "$tools/sidekiq$1/$gems"/gems/{sidekiq,redis-client,connection_pool,rack}-*/lib)
    cat >"$tools/ruby$1" <<END
#!/bin/sh
export RUBYLIB="$libraries$tools/sidekiq7/usr/lib/ruby/vendor_ruby" LC_ALL=C.UTF-8
export RUBYPATH="$(echo "$tools/sidekiq$1/$gems"/gems/sidekiq-*/bin):$tools/sidekiq7/usr/bin:$tools/conda/bin"
export GEM_PATH="$tools/conda/lib/ruby/gems/3.4.0:$tools/sidekiq7/$gems"
exec "$tools/conda/bin/ruby" "\$@"
END
    chmod +x "$tools/ruby$1"
    "$tools/ruby$1" -r sidekiq -r sidekiq/cli -r sidekiq/web -e "exit Sidekiq::MAJOR == $1"
}

mkdir -p "$tools"
rm -f "$tools"/{ruby8,installed8.txt}
if ! installed 7; then
    rm -f "$tools"/{ruby7,installed7.txt}
    retry install_ruby &
    ruby_job=$!
    retry unpack 7 trixie "${sidekiq[@]}" "${active_job[@]}" "${rubocop[@]}"
    # RuboCop's library looks for its data here, unless it is installed in /usr.
    ln -s "$tools/sidekiq7/usr/share/ruby-unicode-display-width" "$tools/sidekiq7/usr/lib/ruby/data"
    wait $ruby_job
    write_wrapper 7
    echo "$stamp" >"$tools/installed7.txt"
fi
if unpack_sidekiq8 && write_wrapper 8; then
    echo "$stamp" >"$tools/installed8.txt"
    exit 0
fi
rm -f "$tools/ruby8"
if [ "${CI:-}" = true ]; then
    echo "error: Debian has no usable Sidekiq 8; CI must not skip the tests that need it" >&2
    exit 1
fi
echo "warning: Debian has no usable Sidekiq 8, so only Sidekiq 7 is tested; the next run tries again" >&2
