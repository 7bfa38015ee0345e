//! The problems that only the affected node can observe.

use std::path::PathBuf;

use corndogs_net::tls::ServerTls;

use crate::api::request::backend::Backend;
use crate::node::health::Health;
use crate::proto::{cluster, rfc3339};

/// A node's certificates by their audience, and the directory of its state.
#[derive(Clone)]
pub struct NodeFiles {
    pub certificates: Vec<(&'static str, ServerTls)>,
    pub state_dir: PathBuf,
}

#[derive(Clone, Copy)]
pub enum Kind {
    Quorum,
    Disk,
    Memory,
    Certificate,
    Config,
    Issuer,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Disk => "disk",
            Self::Memory => "memory",
            Self::Certificate => "certificate",
            Self::Config => "config",
            Self::Issuer => "issuer",
        }
    }

    /// Whether the problem may prevent the cluster from storing a message.
    pub fn prevents_writes(self) -> bool {
        matches!(self, Self::Quorum | Self::Disk)
    }

    /// Describes the problem, if this node has it.
    pub async fn check(self, backend: &Backend, files: &NodeFiles) -> Option<String> {
        let node = &backend.node;
        let id = || node.status().id.id();
        let problem = match self {
            Self::Quorum => {
                let why = node.quorum_problem()?;
                return Some(format!(
                    "node {} has no quorum, and rejects calls: {why}",
                    id()
                ));
            }
            Self::Disk if !node.disk_rejects_submits() => return None,
            Self::Disk => match node.health().get() {
                Health::Tight(why) | Health::ReadOnly(why) => why.to_string(),
                _ => "the disk is almost full".to_owned(),
            },
            Self::Memory => node.memory().problem()?,
            Self::Certificate => expiring_certificate(files, node.clock().now().wall_ns).await?,
            Self::Issuer => backend.permits.guard.issuer_problem()?,
            Self::Config => {
                let mut invalid = backend.permits.guard.invalid_files();
                for (_, tls) in &files.certificates {
                    let failures = tls.reload_failures().await.into_iter();
                    invalid.extend(
                        failures.filter_map(|(path, has_failed)| has_failed.then_some(path)),
                    );
                }
                let path = invalid.first()?.display();
                format!("{path} is missing or invalid; the node's log reports the effect")
            }
        };
        Some(format!("on node {}, {problem}", id()))
    }

    /// Of the affected nodes that reach each other, only the first reports the problem.
    pub fn is_left_to_peer(self, own: u64, nodes: &[cluster::Node]) -> bool {
        nodes.iter().any(|peer| {
            peer.id < own
                && match self {
                    Self::Quorum => {
                        matches!(&*peer.role, "leader" | "follower" | "candidate")
                            && !peer.refuses_writes.is_empty()
                            && !peer.is_disk_stalled
                    }
                    Self::Disk => peer.is_disk_almost_full(),
                    Self::Memory | Self::Certificate | Self::Config | Self::Issuer => false,
                }
        })
    }
}

async fn expiring_certificate(files: &NodeFiles, now_ns: i64) -> Option<String> {
    for (audience, tls) in &files.certificates {
        if let Some(end_s) = tls
            .imminent_expiry_s(now_ns.unsigned_abs() / 1_000_000_000)
            .await
        {
            let end = rfc3339(i64::try_from(end_s).ok()?.saturating_mul(1_000_000_000));
            return Some(format!(
                "the certificate for {audience} is valid only until {end:.10}; renew it"
            ));
        }
    }
    None
}
