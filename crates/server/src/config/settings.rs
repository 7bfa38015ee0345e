//! What a server runs with, and what it is where nobody sets it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use tracing::level_filters::LevelFilter;

use super::node_id::NodeId;
use super::origin::{ConfigError, Origin, Overruled, Setting};
use crate::node::history::SizeLimit;
use crate::reload::NamedFile;
use crate::tls::{PeerFiles, ServerFiles};
use crate::version;

/// What a server runs with. Every value has been checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The directory for all the node's data.
    pub data_dir: PathBuf,
    /// Where the package, unit, image or chart keeps the data, if an operator has chosen another place.
    pub usual_data_dir: Option<PathBuf>,
    /// Where clients are served (gRPC).
    pub listen: SocketAddr,
    /// Where the cluster is changed and backed up; unset means at `listen`.
    pub admin_listen: Option<SocketAddr>,
    /// Where metrics, probes and the dashboard are served.
    pub http_listen: SocketAddr,
    /// Unset on a single node.
    pub cluster: Option<ClusterConfig>,
    /// The files for TLS with clients; unset without TLS.
    pub tls: Option<ServerFiles>,
    /// How the nodes of a cluster prove that they belong to it; unset without TLS between them.
    pub peer_tls: Option<PeerFiles>,
    /// The file that says who may do what; unset lets this machine do everything, and others submit tasks and work on them.
    pub access: Option<NamedFile>,
    /// Log entries between two snapshots, at least 1.
    pub snapshot_every: u64,
    /// How often due tasks are timed out without being asked; `None` is off.
    pub timeout_sweep: Option<Duration>,
    /// How long archived tasks stay; `None` is for ever.
    pub archive_retention: Option<Duration>,
    /// The size limit of the archive.
    pub max_archive: SizeLimit,
    /// How often all rows on the disk are read and compared; `None` is never.
    pub scrub_every: Option<Duration>,
    /// How long idempotency keys are kept.
    pub idempotency_window: Duration,
    /// How long results of tasks are kept.
    pub result_retention: Duration,
    /// About how many bytes all results may take.
    pub max_results: SizeLimit,
    /// Threads that serve connections; `None` is all cores but two.
    pub io_threads: Option<usize>,
    /// The longest payload of a task, in bytes.
    pub max_payload: usize,
    /// The longest gRPC message, in bytes; more than `max_payload`.
    pub max_message: usize,
    /// The queue of submits and claims that name none.
    pub default_queue: String,
    /// The state of submits and claims that name none.
    pub default_state: String,
    /// The timeout in seconds of submits that name none; 0 is none.
    pub default_timeout_s: i64,
    /// How long a claim lasts if neither it nor the task nor its queue says so, in seconds; 0 is for ever.
    pub default_claim_timeout_s: i64,
    /// Compares, leases and times out as the original's code did.
    pub as_original: bool,
    /// The newest cluster version that this node knows.
    pub known_version: u32,
    /// The cluster's version is not raised above this one; `None` is no limit.
    pub hold_version: Option<u32>,
    /// What is logged.
    pub log_level: LevelFilter,
    /// How it is logged.
    pub log_format: LogFormat,
    /// Every option's value as text, and where it came from.
    pub settings: Vec<Setting>,
    /// Values that are probably not what was meant, such as one with quotes around it. A new node refuses them, and a node that has
    /// run with them warns.
    pub doubts: Vec<ConfigError>,
    /// Variables that look like options, and are none.
    pub unknown_variables: Vec<String>,
    /// Values that have no effect, since others come first.
    pub overruled: Vec<Overruled>,
}

impl Config {
    /// Whether the operator has set an option, as opposed to a default of the program or of its package.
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
            cluster: None,
            tls: None,
            peer_tls: None,
            access: None,
            snapshot_every: 100_000,
            timeout_sweep: Some(Duration::from_secs(1)),
            archive_retention: Some(Duration::from_secs(7 * 24 * 3600)),
            max_archive: SizeLimit::Auto,
            scrub_every: Some(Duration::from_secs(24 * 3600)),
            idempotency_window: Duration::from_secs(600),
            result_retention: Duration::from_secs(24 * 3600),
            max_results: SizeLimit::Auto,
            io_threads: None,
            max_payload: 1 << 20,
            max_message: 16 << 20,
            default_queue: "default".to_owned(),
            default_state: "submitted".to_owned(),
            default_timeout_s: 0,
            default_claim_timeout_s: 3600,
            as_original: false,
            known_version: version::known(),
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

/// This node's place in a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterConfig {
    /// One of the members.
    pub node_id: u64,
    /// Where the other nodes are served.
    pub peer_listen: SocketAddr,
    /// `HOST:PORT` of every member by its id.
    pub members: BTreeMap<u64, String>,
}

/// How log lines look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Human,
    /// One JSON object a line.
    Json,
}

/// A configuration whose options are being set.
#[derive(Default)]
pub struct Draft {
    pub config: Config,
    pub node_id: Option<NodeId>,
    pub peer_listen: Option<SocketAddr>,
    pub members: Option<BTreeMap<u64, String>>,
    pub insecure_peers: bool,
}
