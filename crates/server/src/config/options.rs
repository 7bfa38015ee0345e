//! The list of options: one line each.

use std::path::PathBuf;
use std::time::Duration;

use super::node_id::NodeId;
use super::settings::{Draft, LogFormat};
use super::value::{
    duration, is_word, level, members, name, or_word, positive, seconds, size, socket, switch,
};
use crate::node::history::SizeLimit;

/// An option of `corndogs run`: the flag `--name`, the variable `CORNDOGS_NAME`, the TOML key `name`.
pub struct ConfigOption {
    /// In kebab-case.
    pub name: &'static str,
    /// The original's variable for this option, which still works.
    pub old_variable: Option<&'static str>,
    /// The placeholder for the value in the help.
    pub value_name: &'static str,
    /// The default as text; empty if there is none.
    pub default: &'static str,
    /// The help text, one line.
    pub help: &'static str,
    pub(super) set: fn(&mut Draft, &str) -> Result<(), String>,
}

impl ConfigOption {
    /// Whether the option is a switch, true or false.
    pub fn is_switch(&self) -> bool {
        self.value_name == "true|false"
    }

    /// The environment variables that set it; the first wins.
    pub fn variables(&self) -> impl Iterator<Item = String> + use<> {
        let ours = format!("CORNDOGS_{}", self.name.to_uppercase().replace('-', "_"));
        std::iter::once(ours).chain(self.old_variable.map(str::to_owned))
    }
}

macro_rules! options {
    ($($name:literal $(or $old:literal)?, $value_name:literal, $default:literal, $help:literal, $set:expr;)*) => {
        /// All options.
        pub const OPTIONS: &[ConfigOption] = &[$(ConfigOption {
            name: $name,
            old_variable: options!(@old $($old)?),
            value_name: $value_name,
            default: $default,
            help: $help,
            set: |draft, text| { let set: fn(&mut Draft, &str) -> _ = $set; set(draft, text) },
        }),*];
    };
    (@old) => { None };
    (@old $old:literal) => { Some($old) };
}

options! {
    "data-dir", "DIR", "./corndogs-data", "All the node's data; one process at a time holds it", |d, t| directory(t).map(|v| d.config.data_dir = v);
    "listen", "ADDR", "127.0.0.1:5080", "Where clients are served (gRPC)", |d, t| socket(t).map(|v| d.config.listen = v);
    "admin-listen", "ADDR", "", "Where the cluster is changed and backed up, instead of --listen", |d, t| socket(t).map(|v| d.config.admin_listen = Some(v));
    "http-listen", "ADDR", "127.0.0.1:8080", "Where /metrics, /livez, /readyz and the dashboard are served", |d, t| socket(t).map(|v| d.config.http_listen = v);
    "node-id", "N|auto", "", "This node's id in a cluster; auto: the member whose host has this machine's name", |d, t| NodeId::parse(t).map(|v| d.node_id = Some(v));
    "peer-listen", "ADDR", "", "Where the other nodes of a cluster are served", |d, t| socket(t).map(|v| d.peer_listen = Some(v));
    "members", "ID=HOST:PORT,…", "", "The nodes of a cluster, this one included", |d, t| members(t).map(|v| d.members = Some(v));
    "tls-cert", "FILE", "", "Serves clients with TLS: the certificate, then the intermediate ones up to its CA, in PEM", |_, t| file(t);
    "tls-key", "FILE", "", "The certificate's private key, in PEM", |_, t| file(t);
    "tls-client-ca", "FILE", "", "Clients must show a certificate that one of these CAs has signed, in PEM", |_, t| file(t);
    "peer-tls-cert", "FILE", "", "TLS between peers: this node's certificate, for both directions, in PEM", |_, t| file(t);
    "peer-tls-key", "FILE", "", "Its private key, in PEM", |_, t| file(t);
    "peer-tls-ca", "FILE", "", "The CAs that sign the nodes' certificates, in PEM", |_, t| file(t);
    "cluster-secret", "FILE", "", "TLS between peers that know the secret in this file, instead of certificates; `corndogs cluster secret FILE` makes one", |_, t| file(t);
    "insecure-peers", "true|false", "false", "Lets whoever reaches --peer-listen read and change everything, beyond this machine too", |d, t| switch(t).map(|v| d.insecure_peers = v);
    "access", "FILE", "", "Who may do what; read again when it changes. Without it, everybody may do everything at a loopback address, and only submit tasks and work on them at any other", |_, t| file(t);
    "snapshot-every", "N", "100000", "A snapshot after N log entries, once the log has also outgrown the last snapshot", |d, t| positive(t).map(|v| d.config.snapshot_every = v);
    "default-claim-timeout", "DURATION", "1h", "How long a claim lasts where neither it nor the task nor its queue says so; 0 is for ever", |d, t| seconds(t).map(|v| d.config.default_claim_timeout_s = v.max(0));
    "as-original", "true|false", "false", "Compares, leases and times out as the original's code did, for clients that rely on it", |d, t| switch(t).map(|v| d.config.as_original = v);
    "hold-version", "N", "", "Keeps the cluster at version N or below, so that its nodes may go back to an earlier program", |d, t| positive(t).map(|v| d.config.hold_version = u32::try_from(v).ok());
    "timeout-sweep", "DURATION|off", "1s", "How often due tasks are timed out without being asked", |d, t| or_word(t, "off").map(|v| d.config.timeout_sweep = v);
    "archive-retention", "DURATION|forever", "7d", "How long finished tasks stay in the archive. If this option is set, it takes precedence over --max-archive", |d, t| or_word(t, "forever").map(|v| d.config.archive_retention = v);
    "max-archive", "BYTES|auto|off", "auto", "The size limit of the archive; the oldest tasks are deleted first. auto: a tenth of the smallest node's volume, or less if other data shares it", |d, t| size_limit(t).map(|v| d.config.max_archive = v);
    "scrub-every", "DURATION|off", "1d", "How often all rows on the disk are read and compared with what was written", |d, t| or_word(t, "off").map(|v| d.config.scrub_every = v);
    "idempotency-window", "DURATION", "10m", "How long idempotency keys are kept. Unless this option is set, the oldest are deleted early when they take a twentieth of the volume", |d, t| some_time(t).map(|v| d.config.idempotency_window = v);
    "result-retention", "DURATION", "1d", "How long the results of tasks are kept that were submitted with keep_result", |d, t| some_time(t).map(|v| d.config.result_retention = v);
    "max-results", "BYTES|auto|off", "auto", "The size limit of all results; the oldest are deleted first. auto: a sixteenth of the smallest node's volume, at most 1GiB", |d, t| size_limit(t).map(|v| d.config.max_results = v);
    "io-threads", "N|auto", "auto", "Threads that serve connections; 0: one thread does everything; auto: all cores but two", |d, t| threads(t).map(|v| d.config.io_threads = v);
    "max-payload", "BYTES", "1MiB", "The longest payload of a task", |d, t| size(t).map(|v| d.config.max_payload = v);
    "max-message", "BYTES", "16MiB", "The longest gRPC message", |d, t| size(t).map(|v| d.config.max_message = v);
    "default-queue" or "DEFAULT_QUEUE", "NAME", "default", "The queue of submits and claims that name none", |d, t| name(t, 255).map(|v| d.config.default_queue = v);
    "default-state" or "DEFAULT_STARTING_STATE", "NAME", "submitted", "The state of submits and claims that name none", |d, t| state(t).map(|v| d.config.default_state = v);
    "default-timeout" or "DEFAULT_TIMEOUT", "SECONDS", "0", "The timeout of submits that name none; 0 is none", |d, t| seconds(t).map(|v| d.config.default_timeout_s = v.max(0));
    "log-level" or "LOGLEVEL", "LEVEL", "info", "What is logged: error, warning, info, debug, trace or off", |d, t| level(t).map(|v| d.config.log_level = v);
    "log-format", "human|json", "human", "How it is logged", |d, t| format(t).map(|v| d.config.log_format = v);
}

fn directory(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() || text.contains('\0') {
        return Err("must be the path of a directory".to_owned());
    }
    Ok(PathBuf::from(text))
}

/// Checks the path only: the file is read when the server starts.
fn file(text: &str) -> Result<(), String> {
    if text.is_empty() || text.contains('\0') {
        return Err("must be the path of a file".to_owned());
    }
    Ok(())
}

/// The derived `<state>-working` counts against the limit of 255 bytes too.
fn state(text: &str) -> Result<String, String> {
    name(text, 255 - "-working".len())
}

fn some_time(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("must be more than 0".to_owned()),
        some => Ok(some),
    }
}

fn size_limit(text: &str) -> Result<SizeLimit, String> {
    match size(text) {
        _ if is_word(text, "auto") => Ok(SizeLimit::Auto),
        _ if is_word(text, "off") => Ok(SizeLimit::Off),
        Ok(bytes) => Ok(SizeLimit::Bytes(bytes as u64)),
        Err(why) => Err(format!("{why}; auto and off are also accepted")),
    }
}

fn threads(text: &str) -> Result<Option<usize>, String> {
    const MOST: usize = 1024;
    match text.trim().parse() {
        _ if is_word(text, "auto") => Ok(None),
        Ok(count) if count <= MOST => Ok(Some(count)),
        _ => Err(format!("must be a number up to {MOST}, or auto")),
    }
}

fn format(text: &str) -> Result<LogFormat, String> {
    match text {
        _ if is_word(text, "human") => Ok(LogFormat::Human),
        _ if is_word(text, "json") => Ok(LogFormat::Json),
        _ => Err("must be human or json".to_owned()),
    }
}
