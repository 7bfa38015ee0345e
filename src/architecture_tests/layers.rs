//! Checks the direction of imports inside a crate, and that each external library is used only in its designated
//! modules.

use super::sources::{SourceFile, load_sources};

/// Modules, each with the higher layers of the same crate that it must not import.
const FORBIDDEN_IMPORTS: [(&str, &[&str]); 8] = [
    ("crates/engine/src/store", &["crate::queue", "crate::read"]),
    ("crates/cluster/src/raft", &["crate::node"]),
    ("crates/server/src/access", SERVER_MODULES),
    ("crates/server/src/config", SERVER_MODULES),
    ("crates/server/src/diagnostics", SERVER_MODULES),
    ("crates/server/src/traces", SERVER_MODULES),
    ("crates/server/src/http", &["crate::server", "crate::api"]),
    ("crates/server/src/api", &["crate::server", "crate::http"]),
];
const SERVER_MODULES: &[&str] = &["crate::server", "crate::api", "crate::http"];

/// External crates and functions, each with the only modules that may use it.
const RESTRICTED_NAMES: [(&str, &[&str]); 31] = [
    (
        "axum",
        &["crates/server/src/http", "crates/server/src/server"],
    ),
    ("bincode", &["crates/engine/src/store"]),
    ("croner", &["crates/cluster/src/node/schedules"]),
    (
        "jiff",
        &[
            "crates/cluster/src/node/schedules",
            "crates/server/src/config/time_parser",
            "crates/backup/src/name",
        ],
    ),
    ("jsonwebtoken", &["crates/server/src/access"]),
    ("object_store", &["crates/backup"]),
    ("openraft", &["crates/cluster/src/raft"]),
    ("opentelemetry", &["crates/server/src/traces"]),
    ("opentelemetry_otlp", &["crates/server/src/traces"]),
    ("opentelemetry_sdk", &["crates/server/src/traces"]),
    (
        "prost_reflect",
        &[
            "crates/server/src/api/connect",
            "crates/server/src/api/wire/bulk_requests",
            "crates/server/src/api/wire/request_limits",
            "crates/server/src/api/wire/json",
        ],
    ),
    // Used only in tests, because earlier versions use this crate.
    ("raft_log", &["crates/log/src/legacy_log"]),
    (
        "ring",
        &[
            "crates/net/src/tls",
            "crates/push/src/signature",
            "crates/server/src/access/signatures",
        ],
    ),
    ("rustls", &["crates/net/src/tls"]),
    ("sled", &["crates/engine/src/store"]),
    ("tokio_postgres", &["crates/postgres"]),
    // `background` and `blocking` wrap these, so that the code for Tokio tasks is compiled only once.
    ("tokio::spawn", &["crates/clock/src/background"]),
    (
        "tokio::task::spawn_blocking",
        &["crates/clock/src/blocking"],
    ),
    ("webpki", &["crates/net/src/tls"]),
    // These writes block until the reader catches up; `output` doesn't block.
    ("eprint!", &[]),
    ("eprintln!", &[]),
    ("print!", &[]),
    (
        "println!",
        &["crates/protocol/build", "crates/server/build"],
    ),
    ("io::stderr", &["crates/clock/src/output"]),
    ("std::io::stderr", &[]),
    ("io::stdout", &["crates/clock/src/output"]),
    (
        "std::io::stdout",
        &[
            "src/cli/commands/backup/file",
            "src/cli/commands/task/list_and_history",
            "src/cli/output/table",
            "src/cli/output/terminal",
        ],
    ),
    // These block on other machines, including name servers.
    ("std::net::TcpStream", &[]),
    ("std::net::UdpSocket", &[]),
    ("to_socket_addrs", &[]),
    ("std::process::Command", &[]),
];

/// The pure state machine's directory, followed by the names that it must not use.
const STATE_MACHINE_DIR: &str = "crates/engine/src/queue";
const IMPURE_NAMES: [&str; 9] = [
    "tokio",
    "std::time",
    "std::fs",
    "std::io",
    "std::net",
    "std::thread",
    "crate::clock",
    "crate::blocking",
    "HashMap",
];

fn server_sources() -> impl Iterator<Item = SourceFile> {
    let is_server = |source: &SourceFile| source.is_in("src") || source.is_in("crates");
    load_sources().into_iter().filter(is_server)
}

impl SourceFile {
    fn assert_no_mention(&self, name: &str) {
        let line = self.code.lines().find(|line| mentions(line, name));
        assert_eq!(line, None, "{} must not name {name}", self.module);
    }
}

/// Whether a line mentions a crate or path, other than as part of a longer name.
fn mentions(line: &str, what: &str) -> bool {
    line.match_indices(what).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        let after = line[at + what.len()..].chars().next();
        let part_of_name = |c: char| c.is_alphanumeric() || c == '_';
        // `foo::tonic` is an unrelated module; `tonic::foo` and `use tonic` refer to the crate.
        !before.is_some_and(|c| part_of_name(c) || c == ':') && !after.is_some_and(part_of_name)
    })
}

#[test]
fn imports_point_down_inside_a_crate() {
    for source in server_sources() {
        for (_, above) in FORBIDDEN_IMPORTS
            .iter()
            .filter(|(place, _)| source.is_in(place))
        {
            above.iter().for_each(|name| source.assert_no_mention(name));
        }
    }
}

#[test]
fn each_outside_crate_has_its_place() {
    for source in server_sources() {
        for (name, places) in RESTRICTED_NAMES {
            if !places.iter().any(|place| source.is_in(place)) {
                source.assert_no_mention(name);
            }
        }
    }
}

#[test]
fn the_machine_is_pure() {
    let sources = load_sources();
    let queue: Vec<_> = sources
        .iter()
        .filter(|source| source.is_in(STATE_MACHINE_DIR))
        .collect();
    assert!(!queue.is_empty());
    for source in queue {
        IMPURE_NAMES
            .iter()
            .for_each(|name| source.assert_no_mention(name));
    }
}

#[test]
fn names_are_told_apart() {
    assert!(mentions("use tonic::Status;", "tonic"));
    assert!(!mentions("use crate::tonic::Status;", "tonic"));
    assert!(mentions("    crate::store::Store::open()", "crate::store"));
    assert!(!mentions("use crate::storefront;", "crate::store"));
}
