//! The table of server options, with one entry per option.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use super::cluster_name::ClusterName;
use super::node_id::NodeId;
use super::settings::{ConfigBuilder, LogFormat};
use super::url_template::parse_url_template;
use super::value::{
    is_keyword, parse_bool, parse_duration, parse_duration_or_keyword, parse_held_version,
    parse_log_level, parse_members, parse_name, parse_positive, parse_seconds, parse_size,
    parse_socket_addr,
};
use super::webhook_url::{MessageFormat, WebhookUrl, check_secret_path, parse_dashboard_url};
use crate::node::history::SizeLimit;

/// An option of `corndogs run`: the flag `--name`, the environment variable `CORNDOGS_NAME`, and the TOML key `name`.
pub struct ConfigOption {
    /// The name, in kebab-case.
    pub name: &'static str,
    /// The environment variable that the original Corndogs used for this option, which is still supported.
    pub old_variable: Option<&'static str>,
    /// The placeholder for the value in the help.
    pub value_name: &'static str,
    /// The default as text; empty if there is none.
    pub default: &'static str,
    /// The help text, one line.
    pub help: &'static str,
    pub(super) set: fn(&mut ConfigBuilder, &str) -> Result<(), String>,
}

impl ConfigOption {
    /// Whether the option is a boolean.
    pub fn is_switch(&self) -> bool {
        self.value_name == "true|false"
    }

    /// The environment variables that set it; the first wins.
    pub fn env_vars(&self) -> impl Iterator<Item = String> + use<> {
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
            set: |draft, text| { let set: fn(&mut ConfigBuilder, &str) -> _ = $set; set(draft, text) },
        }),*];
    };
    (@old) => { None };
    (@old $old:literal) => { Some($old) };
}

options! {
    "data-dir", "DIR", "./corndogs-data", "Directory for all of the node's data. Only one process can use it at a time", |d, t| parse_directory(t).map(|v| d.config.data_dir = v);
    "listen", "ADDR", "127.0.0.1:5080", "Address for client connections (gRPC and HTTP/JSON)", |d, t| parse_socket_addr(t).map(|v| d.config.listen = v);
    "admin-listen", "ADDR", "", "Separate address for cluster administration and backups, which are then not served on --listen", |d, t| parse_socket_addr(t).map(|v| d.config.admin_listen = Some(v));
    "http-listen", "ADDR", "127.0.0.1:8080", "Address for the dashboard, Prometheus metrics (/metrics) and health checks (/livez, /readyz)", |d, t| parse_socket_addr(t).map(|v| d.config.http_listen = v);
    "remote-dashboard", "true|false", "true", "Serve the dashboard and the API on --http-listen to other machines. If false, they get only metrics and health checks there", |d, t| parse_bool(t).map(|v| d.config.remote_dashboard = v);
    "cluster-name", "NAME", "", "Name of the cluster in notifications and on the dashboard, such as production. The start of the cluster's id is always shown too", |d, t| ClusterName::parse(t).map(|v| d.config.cluster_name = v);
    "notify-url", "WEBHOOK_URL", "", "Webhook that receives a message when an incident opens or resolves, such as an incoming webhook of Slack. It is never logged", |d, t| WebhookUrl::parse(t).map(|_| d.notify_url = Some(t.to_owned()));
    "notify-url-file", "FILE", "", "File with the value of --notify-url, which keeps it out of the process list; read for each message", |_, t| check_secret_path(t);
    "notify-secret-file", "FILE", "", "File with the key that signs notifications (Standard Webhooks); read for each message", |_, t| check_secret_path(t);
    "notify-format", "FORMAT", "slack", "Format of the notifications: slack, which also suits Mattermost and your own endpoint, teams, google-chat, discord or ntfy", |d, t| MessageFormat::parse(t).map(|v| d.notify_format = v);
    "acceptable-wait", "DURATION|off", "15m", "How long tasks may wait before a notification is sent, unless their queue has its own setting. Intended waits, such as for a rate limit, don't count", |d, t| parse_duration_or_keyword(t, "off").map(|v| d.config.acceptable_wait = v);
    "dashboard-url", "URL", "", "Address at which people reach the dashboard, for the links in notifications; the default is derived from --http-listen", |d, t| parse_dashboard_url(t).map(|v| d.config.dashboard_url = Some(v));
    "logs-url", "URL", "", "URL template for the dashboard's link from a task to its logs, with placeholders such as `{uuid}`, `{from}` and `{to}`", |d, t| parse_url_template(t).map(|v| d.config.logs_url = Some(v));
    "traces-url", "URL", "", "URL template for the dashboard's link from a task to its trace, with placeholders such as `{trace_id}`", |d, t| parse_url_template(t).map(|v| d.config.traces_url = Some(v));
    "mask-fields", "NAME,...", "", "JSON fields that the dashboard masks in payloads, results and step values, such as `password,token`. The API still returns them", |d, t| { d.config.mask_fields = t.split(',').map(str::trim).filter(|name| !name.is_empty()).map(String::from).collect(); Ok(()) };
    "node-id", "N|auto", "", "Id of this node in a cluster. auto: the member whose host matches this machine's host name", |d, t| NodeId::parse(t).map(|v| d.node_id = Some(v));
    "peer-listen", "ADDR", "", "Address for connections from the other nodes of a cluster", |d, t| parse_socket_addr(t).map(|v| d.peer_listen = Some(v));
    "members", "ID=HOST:PORT,…", "", "Ids and peer addresses of all nodes of a cluster, including this one", |d, t| parse_members(t).map(|v| d.members = Some(v));
    "auto-join", "true|false", "false", "Join the running cluster of --members at startup if this node is not a member yet, without `corndogs cluster add-node`", |d, t| parse_bool(t).map(|v| d.config.auto_join = v);
    "auto-replace", "true|false", "false", "Rejoin the cluster after this node has lost its data, without `corndogs cluster replace-node`, if all other voters are healthy", |d, t| parse_bool(t).map(|v| d.config.auto_replace = v);
    "election-timeout", "DURATION", "300ms", "Minimum Raft election timeout, which also scales the other timeouts between nodes. A higher value tolerates slow machines, but delays failover", |d, t| parse_election_timeout(t).map(|v| d.config.election_timeout = v);
    "restore-from", "FILE|URL", "", "Backup to create the cluster from. Once all members have restored it, their earlier data is moved aside within the data directory, not deleted", |d, t| check_file_path(t).map(|()| d.config.restore_from = Some(t.to_owned()));
    "restore-id", "NAME", "", "Name of the restore, which is performed only once for each name; the default is the value of --restore-from", |d, t| parse_name(t, 2048).map(|v| d.config.restore_id = Some(v));
    "tls-cert", "FILE", "", "Certificate that enables TLS for client connections, followed by its intermediate certificates (PEM)", |_, t| check_file_path(t);
    "tls-key", "FILE", "", "Private key for --tls-cert (PEM)", |_, t| check_file_path(t);
    "tls-client-ca", "FILE", "", "CA certificates for mutual TLS: clients must present a certificate signed by one of them (PEM)", |_, t| check_file_path(t);
    "peer-tls-cert", "FILE", "", "Certificate of this node for TLS between nodes, used for both incoming and outgoing connections (PEM)", |_, t| check_file_path(t);
    "peer-tls-key", "FILE", "", "Private key for --peer-tls-cert (PEM)", |_, t| check_file_path(t);
    "peer-tls-ca", "FILE", "", "CA certificates that sign the certificates of the nodes (PEM)", |_, t| check_file_path(t);
    "cluster-secret", "FILE", "", "File with a shared secret that enables TLS between nodes without certificates. Generate it with `corndogs cluster secret FILE`", |_, t| check_file_path(t);
    "insecure-peers", "true|false", "false", "Allow unauthenticated peer connections, even from other machines. Anyone who can reach --peer-listen can then read and modify all data", |d, t| parse_bool(t).map(|v| d.insecure_peers = v);
    "access", "FILE", "", "Access file that enables authentication and authorization; reloaded when it changes. Without it, clients have full access, and the server listens only on loopback addresses", |_, t| check_file_path(t);
    "insecure-clients", "true|false", "false", "Serve other machines and proxies without --access. Anyone who can reach the server can then read and modify all data", |d, t| parse_bool(t).map(|v| d.config.insecure_clients = v);
    "snapshot-every", "N", "100000", "Number of log entries between snapshots. A snapshot is taken only once the log is also larger than the previous snapshot", |d, t| parse_positive(t).map(|v| d.config.snapshot_every = v);
    "default-claim-timeout", "DURATION", "1h", "Lease duration (visibility timeout) of a claim if the claim, the task and its queue specify none. 0: the lease never expires", |d, t| parse_seconds(t).map(|v| d.config.default_claim_timeout_s = v.max(0));
    "as-original", "true|false", "false", "Compatibility mode for clients that rely on how the original Corndogs compares queue and state, leases tasks and handles timeouts", |d, t| parse_bool(t).map(|v| d.config.as_original = v);
    "hold-version", "N", "", "Keep the cluster version at N or below, so that nodes can be rolled back to an earlier release; at least 10", |d, t| parse_held_version(t).map(|v| d.config.hold_version = Some(v));
    "timeout-sweep", "DURATION|off", "1s", "Interval at which the server automatically times out overdue tasks", |d, t| parse_duration_or_keyword(t, "off").map(|v| d.config.timeout_sweep = v);
    "archive-retention", "DURATION|forever", "7d", "Retention period of finished tasks in the archive. If this option is set, it takes precedence over --max-archive", |d, t| parse_duration_or_keyword(t, "forever").map(|v| d.config.archive_retention = v);
    "payload-retention", "DURATION|off", "off", "Retention period of the payloads and step values of finished tasks, unless their queue has its own. They count towards --max-archive", |d, t| parse_duration_or_keyword(t, "off").map(|v| d.config.payload_retention = v);
    "max-archive", "BYTES|auto|off", "auto", "Size limit of the archive; the oldest tasks are deleted first. auto: a tenth of the smallest node's volume, or less if other data shares it", |d, t| parse_size_limit(t).map(|v| d.config.max_archive = v);
    "scrub-every", "DURATION|off", "1d", "Interval between scrubs, which read all rows on disk to detect corruption", |d, t| parse_duration_or_keyword(t, "off").map(|v| d.config.scrub_every = v);
    "accept-data-loss", "true|false", "false", "Move tasks whose payloads have no intact copy to the dead-letter queue even if most payloads are unreadable, which otherwise counts as a failure of the volume", |d, t| parse_bool(t).map(|v| d.config.accepts_data_loss = v);
    "idempotency-window", "DURATION", "10m", "Retention period of idempotency keys. Unless this option is set, the oldest keys are deleted early when keys occupy a twentieth of the volume", |d, t| parse_nonzero_duration(t).map(|v| d.config.idempotency_window = v);
    "result-retention", "DURATION", "1d", "Retention period of the results of tasks submitted with keep_result", |d, t| parse_nonzero_duration(t).map(|v| d.config.result_retention = v);
    "max-results", "BYTES|auto|off", "auto", "Size limit of all stored results, and separately of all records; the oldest results, and the oldest records of the largest namespace, are deleted first. auto: a sixteenth of the smallest node's volume, at most 1GiB", |d, t| parse_size_limit(t).map(|v| d.config.max_results = v);
    "task-log-retention", "DURATION", "7d", "Retention period of task logs, up to 365 days. A shorter one also applies to existing logs", |d, t| parse_nonzero_duration(t).map(|v| d.config.log_retention = v);
    "max-logs", "BYTES|auto|off", "auto", "Size limit of all task logs; the oldest logs of the queue with the most are deleted first. auto: 256MiB, or 1/32 of the smallest node's volume if that is less", |d, t| parse_size_limit(t).map(|v| d.config.max_logs = v);
    "max-memory", "BYTES|auto|off", "auto", "Memory available to the node, which rejects new keys, states, queues and runs before they exceed it. auto: on Linux, the cgroup's limit or the machine's memory at startup; elsewhere, off", |d, t| parse_size_limit(t).map(|v| d.config.max_memory = v);
    "io-threads", "N|auto", "auto", "Number of threads that serve connections. 0: a single thread does all the work; auto: the number of cores minus two, at most 8", |d, t| parse_thread_count(t).map(|v| d.config.io_threads = v);
    "max-payload", "BYTES", "1MiB", "Maximum size of a task's payload", |d, t| parse_size(t).map(|v| d.config.max_payload = v);
    "max-message", "BYTES", "16MiB", "Maximum size of a gRPC message", |d, t| parse_size(t).map(|v| d.config.max_message = v);
    "default-queue" or "DEFAULT_QUEUE", "NAME", "default", "Queue for submissions and claims that do not specify one", |d, t| parse_name(t, 255).map(|v| d.config.default_queue = v);
    "default-state" or "DEFAULT_STARTING_STATE", "NAME", "submitted", "State for submissions and claims that do not specify one", |d, t| parse_state(t).map(|v| d.config.default_state = v);
    "default-timeout" or "DEFAULT_TIMEOUT", "SECONDS", "0", "Timeout for tasks submitted without one. 0: no timeout", |d, t| parse_seconds(t).map(|v| d.config.default_timeout_s = v.max(0));
    "log-level" or "LOGLEVEL", "LEVEL", "info", "Log level: error, warning, info, debug, trace or off", |d, t| parse_log_level(t).map(|v| d.config.log_level = v);
    "log-format", "human|json", "human", "Log format: human-readable text or JSON", |d, t| parse_log_format(t).map(|v| d.config.log_format = v);
}

fn parse_directory(text: &str) -> Result<PathBuf, String> {
    if text.is_empty() || text.contains('\0') {
        return Err("must be the path of a directory".to_owned());
    }
    Ok(PathBuf::from(text))
}

/// Checks the path only: the file is read when the server starts.
fn check_file_path(text: &str) -> Result<(), String> {
    if text.is_empty() || text.contains('\0') {
        return Err("must be the path of a file".to_owned());
    }
    Ok(())
}

/// Leaves space for the suffix, because the derived `<state>-working` must also fit in 255 bytes.
fn parse_state(text: &str) -> Result<String, String> {
    parse_name(text, 255 - "-working".len())
}

fn parse_nonzero_duration(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("must be greater than 0".to_owned()),
        some => Ok(some),
    }
}

fn parse_election_timeout(text: &str) -> Result<Duration, String> {
    const RANGE: RangeInclusive<Duration> = Duration::from_millis(300)..=Duration::from_secs(10);
    match parse_duration(text)? {
        timeout if RANGE.contains(&timeout) => Ok(timeout),
        _ => Err("must be between 300ms and 10s".to_owned()),
    }
}

fn parse_size_limit(text: &str) -> Result<SizeLimit, String> {
    match parse_size(text) {
        _ if is_keyword(text, "auto") => Ok(SizeLimit::Auto),
        _ if is_keyword(text, "off") => Ok(SizeLimit::Off),
        Ok(bytes) => Ok(SizeLimit::Bytes(bytes as u64)),
        Err(why) => Err(format!("{why}; auto and off are also accepted")),
    }
}

fn parse_thread_count(text: &str) -> Result<Option<usize>, String> {
    const MAX_THREADS: usize = 1024;
    match text.trim().parse() {
        _ if is_keyword(text, "auto") => Ok(None),
        Ok(count) if count <= MAX_THREADS => Ok(Some(count)),
        _ => Err(format!("must be a number up to {MAX_THREADS}, or auto")),
    }
}

fn parse_log_format(text: &str) -> Result<LogFormat, String> {
    match text {
        _ if is_keyword(text, "human") => Ok(LogFormat::Human),
        _ if is_keyword(text, "json") => Ok(LogFormat::Json),
        _ => Err("must be human or json".to_owned()),
    }
}
