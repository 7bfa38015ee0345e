#!/usr/bin/env bash
# Runs Debian's Redmine on the Sidekiq gem, set up as the guide says, through a killed worker and a killed server.
# It needs root, and keeps a Debian 13 in target/redmine. CORNDOGS_BIN names a server to use instead of building one.
set -euo pipefail
cd "$(dirname "$0")/.."

root=$PWD/target/redmine
app=$root/usr/share/redmine
# All processes and mounts end with these namespaces, even after a failure.
isolated=(unshare --mount --pid --fork --kill-child)
# A function would run in a subshell, which `setsid` cannot start.
inside=(chroot "$root" env -i -C /usr/share/redmine PATH=/usr/sbin:/usr/bin HOME=/tmp LANG=C.UTF-8
    RAILS_ENV=production REDIS_URL=redis://127.0.0.1 DATABASE_URL=sqlite3:/tmp/redmine_default)

install_debian() {
    local mirror
    if ! { command -v debootstrap && command -v ip && command -v curl; } >/dev/null; then
        apt-get update -qq && apt-get install -y -qq debootstrap debian-archive-keyring iproute2 curl >/dev/null
    fi
    if [ ! -e "$root/bootstrapped" ]; then
        # shellcheck disable=SC2016
        mirror=$(apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep '/debian/$' | sed -n 1p) || true
        rm -rf --one-file-system "$root" && mkdir -p "$root"
        "${isolated[@]}" --mount-proc debootstrap --variant=minbase trixie "$root" ${mirror:+"$mirror"} >/dev/null
        touch "$root/bootstrapped"
    fi
    "${isolated[@]}" --mount-proc="$root/proc" chroot "$root" env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive \
        apt-get install -y -qq --no-install-recommends redmine redmine-sqlite puma ruby-sidekiq redis-server git >/dev/null
}

# guide TEXT: prints the guide's block of code that begins with this text.
guide() {
    sed -n "/^$1/,/^\`\`\`/p" docs/guides/sidekiq.md | sed '$d'
}

install_gem() {
    local clone=$root/path/to/corndogs
    rm -rf "$clone" && mkdir -p "$clone/clients" && cp -r clients/ruby "$clone/clients"
    git -C "$clone" init -q && git -C "$clone" add . && git -C "$clone" -c user.name=test -c user.email=test@localhost commit -qm gem
    rm -f "$app/Gemfile.local" "$root/var/lib/redmine/Gemfile.lock"
    { echo 'gem "sidekiq"' && guide 'gem "corndogs-sidekiq"'; } >"$app/Gemfile.local"
    guide '# config.initializers.sidekiq.rb' >"$app/config/initializers/sidekiq.rb"
    "${inside[@]}" bundle install --local --quiet
}

configure_redmine() {
    cat >"$app/config/additional_environment.rb" <<'END'
config.active_job.queue_adapter = :sidekiq
config.action_mailer.perform_deliveries = true
config.action_mailer.delivery_method = :sendmail
config.action_mailer.sendmail_settings = { location: "/tmp/sendmail" }
END
    # It waits while the file `hold` exists.
    cat >"$root/tmp/sendmail" <<'END'
#!/bin/sh
touch /tmp/sending
while [ -e /tmp/hold ]; do sleep 0.1; done
grep '^Subject:' >>/tmp/mails
END
    chmod +x "$root/tmp/sendmail"
    ln -sf production.rb "$app/config/environments/staging.rb"
    cp "$root"/var/lib/dbconfig-common/sqlite3/redmine/instances/default/redmine_default* "$root/tmp"
}

# await DESCRIPTION COMMAND…
await() {
    local deadline=$((SECONDS + 120))
    until "${@:2}" >/dev/null 2>&1; do
        [ $SECONDS -lt $deadline ] || { echo "error: timed out waiting for $1" >&2 && return 1; }
        sleep 0.5
    done
    echo "ok: $1"
}

# api METHOD PATH [JSON]
api() {
    curl -fsS --noproxy '*' -o /dev/null -u admin:admin -X "$1" -H 'content-type: application/json' -d "${3:-}" "http://127.0.0.1:3000/$2.json"
}

mailed() {
    grep -q "$1" "$root/tmp/mails"
}

has_task() {
    "$CORNDOGS_BIN" task list "$@" | grep 'Mailer#'
}

start_server() {
    "$CORNDOGS_BIN" run --data-dir "$root/tmp/corndogs" 2>>"$root/tmp/server.log" &
    server=$!
    await "the server" "$CORNDOGS_BIN" queue list
}

start_worker() {
    setsid "${inside[@]}" bundle exec sidekiq -q default -q mailers >>"$root/tmp/worker.log" 2>&1 &
    worker=$!
}

start_redmine() {
    "${inside[@]}" redis-server --bind 127.0.0.1 --dir /tmp --save '' >/dev/null &
    start_server
    "${inside[@]}" RAILS_ENV=staging bin/rails runner '
        Setting.rest_api_enabled = "1"
        admin = User.find_by!(login: "admin")
        admin.update!(must_change_passwd: false, mail_notification: "all")
        admin.pref.update!(no_self_notified: false)
        Mailer.test_email(admin).deliver_later'
    start_worker
    "${inside[@]}" puma --workers 2 --preload --bind tcp://127.0.0.1:3000 >"$root/tmp/puma.log" 2>&1 &
    await "Puma" api GET projects
    api POST projects '{"project": {"name": "Shop", "identifier": "shop"}}'
}

create_issue() {
    api POST issues '{"issue": {"project_id": "shop", "subject": "'"$1"'"}}'
}

check_pause_and_killed_server() {
    create_issue first
    await "the mail of a new issue" mailed first
    "$CORNDOGS_BIN" queue pause mailers --function 'Mailer#issue_edit' >/dev/null
    api PUT issues/1 '{"issue": {"subject": "edited", "notes": "A note."}}'
    create_issue second
    await "another action's mail during the pause" mailed second
    await "the paused mail" has_task -q mailers --function 'Mailer#issue_edit'
    kill -KILL $server && wait $server || true
    start_server
    "$CORNDOGS_BIN" queue resume mailers --function 'Mailer#issue_edit' >/dev/null
    await "the paused mail, after a killed server" mailed edited
}

check_killed_worker() {
    touch "$root/tmp/hold" && rm "$root/tmp/sending"
    create_issue third
    await "a running delivery" test -e "$root/tmp/sending"
    kill -KILL -- -$worker && wait $worker || true
    rm "$root/tmp/hold"
    start_worker
    await "the mail of a killed worker" mailed third
}

check() {
    trap '[ $? = 0 ] || tail -n 30 "$root"/tmp/*.log' EXIT
    ip link set lo up
    mount -t proc proc "$root/proc" && mount -t tmpfs tmpfs "$root/tmp"
    install_gem
    configure_redmine
    start_redmine
    check_pause_and_killed_server
    check_killed_worker
    api DELETE projects/shop
    await "the deletion of a project" mailed 'Security notification'
    await "the mail that stays in staging's queue" has_task -q staging.mailers --status waiting
    [ "$(wc -l <"$root/tmp/mails")" = 5 ] || { echo "error: expected five mails, got:" && cat "$root/tmp/mails" && false; } >&2
}

if [ "${1:-}" = --isolated ]; then
    check
    exit
fi
if [ -z "${CORNDOGS_BIN:-}" ]; then
    . tests/parts.sh
    cargo build --locked "${shared_packages[@]}" --bin corndogs
    CORNDOGS_BIN=$(target_directory)/debug/corndogs
fi
install_debian
# With its own network, the check can use the default ports.
exec env -i PATH="$PATH:/usr/sbin" CORNDOGS_BIN="$CORNDOGS_BIN" "${isolated[@]}" --net --mount-proc tests/redmine.sh --isolated
