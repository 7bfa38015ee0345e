//! The server's settings and their defaults.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tracing::level_filters::LevelFilter;

use super::cluster_name::ClusterName;
use super::node_id::NodeId;
use super::origin::{ConfigError, Origin, OverriddenValue, Setting};
use super::webhook_url::{MessageFormat, NotifyConfig};
use crate::node::history::SizeLimit;
use crate::reload::NamedFile;
use crate::tls::{PeerFiles, ServerFiles};
use crate::version;

/// The server's configuration. Every value has been validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The directory for all the node's data.
    pub data_dir: PathBuf,
    /// The default data directory of the package, systemd unit, image or chart, if an operator has chosen another one.
    pub usual_data_dir: Option<PathBuf>,
    /// Where clients are served (gRPC).
    pub listen: SocketAddr,
    /// The address for cluster changes and backups; if unset, they are served at `listen`.
    pub admin_listen: Option<SocketAddr>,
    /// Where metrics, probes and the dashboard are served.
    pub http_listen: SocketAddr,
    /// Whether `http_listen` serves more than metrics and probes to other machines.
    pub remote_dashboard: bool,
    /// The name in notifications and on the dashboard.
    pub cluster_name: ClusterName,
    /// Where notifications are sent.
    pub notify: Option<NotifyConfig>,
    /// The dashboard's public URL.
    pub dashboard_url: Option<String>,
    /// The URL template for the dashboard's link from a task to its logs.
    pub logs_url: Option<String>,
    /// The URL template for the dashboard's link from a task to its trace.
    pub traces_url: Option<String>,
    /// The dashboard masks JSON fields whose names contain one of these texts.
    pub mask_fields: Vec<String>,
    /// Unset on a single node.
    pub cluster: Option<ClusterConfig>,
    /// Whether a node that is not a member asks the running cluster to add it.
    pub auto_join: bool,
    /// Whether a member that has lost its data asks the running cluster to replace its earlier incarnation.
    pub auto_replace: bool,
    /// The minimum Raft election timeout; the other timeouts between nodes are proportional to it.
    pub election_timeout: Duration,
    /// The path or URL of the backup to create the cluster from.
    pub restore_from: Option<String>,
    /// The name of that restore; if unset, `restore_from` is its name.
    pub restore_id: Option<String>,
    /// The files for TLS with clients; unset without TLS.
    pub tls: Option<ServerFiles>,
    /// The credentials with which cluster nodes authenticate each other; unset without peer TLS.
    pub peer_tls: Option<PeerFiles>,
    /// The access file. If unset, every client has every permission.
    pub access: Option<NamedFile>,
    /// Whether other machines and proxies are served even without an access file.
    pub insecure_clients: bool,
    /// Log entries between two snapshots, at least 1.
    pub snapshot_every: u64,
    /// How often due tasks are timed out automatically; `None` disables the sweep.
    pub timeout_sweep: Option<Duration>,
    /// How long archived tasks are retained; `None` means indefinitely.
    pub archive_retention: Option<Duration>,
    /// The default wait that causes a notification; `None` if there is none.
    pub acceptable_wait: Option<Duration>,
    /// How long archived tasks keep their payloads; `None` means that they keep none.
    pub payload_retention: Option<Duration>,
    /// The size limit of the archive.
    pub max_archive: SizeLimit,
    /// How often all rows on disk are read and verified; `None` means never.
    pub scrub_every: Option<Duration>,
    /// Whether to give up unreadable values even if most of them are.
    pub accepts_data_loss: bool,
    /// How long idempotency keys are kept.
    pub idempotency_window: Duration,
    /// How long results of tasks are kept.
    pub result_retention: Duration,
    /// The approximate size limit of all results, in bytes.
    pub max_results: SizeLimit,
    /// How long task logs are kept.
    pub log_retention: Duration,
    /// The size limit of task logs.
    pub max_logs: SizeLimit,
    /// The memory that the process may use.
    pub max_memory: SizeLimit,
    /// Threads that serve connections; `None` derives the number from the cores.
    pub io_threads: Option<usize>,
    /// The maximum size of a task's payload, in bytes.
    pub max_payload: usize,
    /// The maximum size of a gRPC message, in bytes; greater than `max_payload`.
    pub max_message: usize,
    /// The queue for submits and claims that don't specify one.
    pub default_queue: String,
    /// The state for submits and claims that don't specify one.
    pub default_state: String,
    /// The timeout in seconds for submits that don't specify one; 0 means no timeout.
    pub default_timeout_s: i64,
    /// The duration of a lease in seconds, if neither the claim, the task nor its queue specifies one; 0 means no
    /// expiry.
    pub default_claim_timeout_s: i64,
    /// Whether comparisons, leases and timeouts behave as in the code of the original Corndogs.
    pub as_original: bool,
    /// The newest cluster version that this node supports.
    pub known_version: u32,
    /// The cluster's version is not raised above this one; `None` is no limit.
    pub hold_version: Option<u32>,
    /// The log level.
    pub log_level: LevelFilter,
    /// The log format.
    pub log_format: LogFormat,
    /// Every option's value as text, and where it came from.
    pub settings: Vec<Setting>,
    /// Values that are probably mistakes, such as one enclosed in quotes. A new node rejects them; a node that has
    /// already run with them logs a warning.
    pub doubts: Vec<ConfigError>,
    /// Environment variables that look like options but match none.
    pub unknown_variables: Vec<String>,
    /// Values that have no effect, because others take precedence.
    pub overruled: Vec<OverriddenValue>,
}

impl Config {
    /// The name of the restore that the node starts with, if any.
    pub fn restore_name(&self) -> Option<&str> {
        let source = self.restore_from.as_deref()?;
        Some(self.restore_id.as_deref().unwrap_or(source))
    }

    /// The highest cluster version that the node agrees to.
    pub fn agreed_version(&self) -> u32 {
        self.known_version
            .min(self.hold_version.unwrap_or(u32::MAX))
    }

    /// Whether the operator has set an option, as opposed to a built-in or package default.
    pub fn is_explicit(&self, option: &str) -> bool {
        let setting = self.settings.iter().find(|setting| setting.name == option);
        setting.is_some_and(|setting| !matches!(setting.origin, Origin::Default | Origin::Usual(_)))
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data_dir: PathBuf::from("./corndogs-data"),
            usual_data_dir: None,
            listen: SocketAddr::from(([127, 0, 0, 1], 5080)),
            admin_listen: None,
            http_listen: SocketAddr::from(([127, 0, 0, 1], 8080)),
            remote_dashboard: true,
            notify: None,
            cluster_name: ClusterName::default(),
            dashboard_url: None,
            logs_url: None,
            traces_url: None,
            mask_fields: Vec::new(),
            cluster: None,
            auto_join: false,
            auto_replace: false,
            election_timeout: Duration::from_millis(300),
            restore_from: None,
            restore_id: None,
            tls: None,
            peer_tls: None,
            access: None,
            insecure_clients: false,
            snapshot_every: 100_000,
            timeout_sweep: Some(Duration::from_secs(1)),
            payload_retention: None,
            archive_retention: Some(Duration::from_secs(7 * 24 * 3600)),
            acceptable_wait: Some(Duration::from_secs(15 * 60)),
            max_archive: SizeLimit::Auto,
            scrub_every: Some(Duration::from_secs(24 * 3600)),
            accepts_data_loss: false,
            idempotency_window: Duration::from_secs(600),
            result_retention: Duration::from_secs(24 * 3600),
            max_results: SizeLimit::Auto,
            log_retention: Duration::from_secs(7 * 24 * 3600),
            max_logs: SizeLimit::Auto,
            max_memory: SizeLimit::Auto,
            io_threads: None,
            max_payload: 1 << 20,
            max_message: 16 << 20,
            default_queue: "default".to_owned(),
            default_state: "submitted".to_owned(),
            default_timeout_s: 0,
            default_claim_timeout_s: 3600,
            as_original: false,
            known_version: version::max_supported(),
            hold_version: None,
            log_level: LevelFilter::INFO,
            log_format: LogFormat::Human,
            settings: Vec::new(),
            doubts: Vec::new(),
            unknown_variables: Vec::new(),
            overruled: Vec::new(),
        }
    }
}

/// This node's cluster settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// This node's id, which is one of the members.
    pub node_id: u64,
    /// Where the other nodes are served.
    pub peer_listen: SocketAddr,
    /// `HOST:PORT` of every member by its id.
    pub members: BTreeMap<u64, String>,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Human,
    /// One JSON object per line.
    Json,
}

/// A configuration under construction.
#[derive(Default)]
pub struct ConfigBuilder {
    pub config: Config,
    pub node_id: Option<NodeId>,
    pub peer_listen: Option<SocketAddr>,
    pub members: Option<BTreeMap<u64, String>>,
    pub insecure_peers: bool,
    pub notify_url: Option<String>,
    pub notify_format: MessageFormat,
}
