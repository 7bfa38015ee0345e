//! `corndogs cluster`: shows the cluster's status, and changes the cluster.

pub mod change_request;
mod reconcile;
pub mod set_clock;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::timestamp::format_timestamp;
use serde::Serialize;

use super::access::secret_file;
use crate::cli::connection::client::{ClientFlags, ClusterService};
use crate::cli::connection::watch::WatchFlag;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::{format_pairs, format_section};
use crate::config::value::parse_members;
use crate::proto::cluster::change_request::Change;
use crate::proto::cluster::{LastBackup, Member, Node, Replace, StatusRequest, StatusResponse};
use crate::tls;
use change_request::request_change;
use reconcile::Reconcile;
use set_clock::SetClock;

/// Show cluster status and add, remove or replace nodes
#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    Status(ShowStatus),
    AddNode(AddNode),
    RemoveNode(RemoveNode),
    ReplaceNode(ReplaceNode),
    Reconcile(Reconcile),
    TransferLeader(TransferLeader),
    SetClock(SetClock),
    Secret(NewSecret),
}

/// Show the status of all nodes
///
/// The status is reported by the node at --address. With --format json, `is_restart_safe` indicates whether any single
/// node can be restarted without an outage: the cluster has at least three voters, and all are ready and caught up.
#[derive(Debug, Args)]
pub struct ShowStatus {
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

/// Add a node to the cluster
///
/// Waits until the node has caught up and become a voter. Start the new node first, with --members listing the existing
/// nodes and the new one.
#[derive(Debug, Args)]
pub struct AddNode {
    /// ID of the new node, and the address at which the other nodes reach it.
    #[arg(value_name = "ID=HOST:PORT", value_parser = parse_member)]
    node: Member,
    #[command(flatten)]
    client: ClientFlags,
}

/// Permanently remove a node from the cluster
///
/// Stop the node afterwards. The removal is rejected unless a majority of the remaining nodes is reachable.
#[derive(Debug, Args)]
pub struct RemoveNode {
    /// ID of the node to remove.
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    id: u64,
    #[command(flatten)]
    client: ClientFlags,
}

/// Recover a node that lost its data, or replace it
///
/// To recover the node, first restart it with an empty data directory; it logs that it is waiting for this command. It
/// keeps its ID and copies all data from its peers.
///
/// If a new node is given, it is added first, and then the old node is removed.
#[derive(Debug, Args)]
pub struct ReplaceNode {
    /// ID of the node that lost its data or no longer exists.
    #[arg(value_name = "OLD_ID", value_parser = clap::value_parser!(u64).range(1..))]
    old: u64,
    /// ID of the new node, which must never have been used, and the address at which the other nodes reach it.
    #[arg(value_name = "NEW_ID=HOST:PORT", value_parser = parse_member)]
    node: Option<Member>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Transfer leadership to another node
#[derive(Debug, Args)]
pub struct TransferLeader {
    /// ID of the new leader [default: an up-to-date node].
    #[arg(value_name = "ID", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Generate a cluster secret in a file
///
/// Pass the file to `run --cluster-secret` on all nodes.
///
/// To rotate the secret, add the new one as a second line on all nodes, then move it to the first line on all nodes,
/// then remove the old one. A node presents the first secret and accepts all of them.
#[derive(Debug, Args)]
pub struct NewSecret {
    /// File to create, readable only by its owner.
    file: PathBuf,
}

/// Parses `ID=HOST:PORT`.
fn parse_member(text: &str) -> Result<Member, String> {
    let mut members = parse_members(text)?.into_iter();
    match (members.next(), members.next()) {
        (Some((id, address)), None) => Ok(Member { id, address }),
        _ => Err("must be a single ID=HOST:PORT".to_owned()),
    }
}

impl ClusterCommand {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        match self {
            Self::Secret(secret) => {
                secret_file::write(&secret.file, &tls::secret::generate())?;
                let text = format!("{}: copy this file to all nodes\n", secret.file.display());
                Ok(CommandOutput::from_text(text))
            }
            Self::Status(status) => status.run().await,
            Self::Reconcile(reconcile) => reconcile.run().await,
            Self::SetClock(set) => set.run().await,
            Self::AddNode(add) => {
                let id = add.node.id;
                let done = format!("node {id} is a voter");
                run_change(&add.client, Change::Add(add.node), done).await
            }
            Self::RemoveNode(remove) => {
                let done = format!("node {} was removed and should now be stopped", remove.id);
                run_change(&remove.client, Change::Remove(remove.id), done).await
            }
            Self::ReplaceNode(replace) => {
                let (old, new) = (replace.old, replace.node);
                let done = match &new {
                    Some(new) if new.id != old => {
                        format!("node {} is a voter, and node {old} was removed", new.id)
                    }
                    _ => format!(
                        "node {old} recovered its data from its peers, and is a voter again"
                    ),
                };
                run_change(&replace.client, Change::Replace(Replace { old, new }), done).await
            }
            Self::TransferLeader(transfer) => {
                let to = transfer.to.unwrap_or(0);
                let done = "leadership was transferred".to_owned();
                run_change(&transfer.client, Change::TransferLeader(to), done).await
            }
        }
    }
}

/// The result of a change.
#[derive(Serialize)]
struct ChangeOutput {
    leader: Option<u64>,
    done: String,
}

async fn run_change(
    client: &ClientFlags,
    change: Change,
    done: String,
) -> Result<CommandOutput, CommandError> {
    let response = request_change(client, change).await?;
    let changed = ChangeOutput {
        leader: (response.leader != 0).then_some(response.leader),
        done,
    };
    client.render(&changed, |changed| {
        let leader = changed
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string());
        format!("{}; leader: {leader}\n", changed.done)
    })
}

impl ShowStatus {
    async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let status = self.client.read(StatusRequest {}, ClusterService::status);
        let shown = StatusOutput::from(status.await?);
        self.client.render(&shown, StatusOutput::to_text)
    }
}

/// The status as it is printed; scripts may depend on the order of the keys.
#[derive(Serialize)]
struct StatusOutput {
    leader: Option<u64>,
    nodes: Vec<NodeOutput>,
    term: u64,
    cluster_id: String,
    /// Descriptions of the changes that are in progress.
    changes: Vec<String>,
    /// The cluster version that all nodes follow, as opposed to the version of their binaries.
    cluster_version: u32,
    last_backup: Option<LastBackup>,
    /// A summary of the cluster's health, including which nodes may be restarted.
    outlook: String,
    /// A description of clock problems. Empty if there are none.
    clock_trouble: String,
    /// Whether any one node can be restarted without an outage.
    is_restart_safe: bool,
}

#[derive(Serialize)]
struct NodeOutput {
    id: u64,
    role: String,
    address: String,
    version: String,
    last_log_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    /// The number of entries in the leader's log that the node has not applied. `None` if unknown.
    lag: Option<u64>,
    disk_bytes: u64,
    /// In hexadecimal, because most JSON parsers would lose digits of a number.
    state_hash: String,
    disk_free_bytes: u64,
    /// The latency of log syncs during the last few minutes.
    sync_p50_us: u64,
    sync_p99_us: u64,
    /// How far the node's wall clock is ahead of the cluster's time. `None` if unknown.
    clock_ahead_ms: Option<i64>,
    /// Whether a node with the role `unreachable` is running, but has lost its data.
    is_empty: bool,
    /// Whether the node is a leader whose writes all fail.
    cannot_commit: bool,
    /// Why the node cannot catch up. Empty if it knows no reason.
    lag_reason: String,
}

impl From<StatusResponse> for StatusOutput {
    fn from(status: StatusResponse) -> Self {
        Self {
            leader: (status.leader != 0).then_some(status.leader),
            nodes: status.nodes.into_iter().map(NodeOutput::from).collect(),
            term: status.term,
            cluster_id: status.cluster_id,
            changes: status.changes,
            cluster_version: status.cluster_version,
            last_backup: status.last_backup,
            outlook: status.outlook,
            clock_trouble: status.clock_trouble,
            is_restart_safe: status.is_restart_safe,
        }
    }
}

impl From<Node> for NodeOutput {
    fn from(node: Node) -> Self {
        Self {
            id: node.id,
            role: node.role,
            address: node.address,
            version: node.version,
            last_log_index: node.last_log_index,
            applied_index: node.applied_index,
            snapshot_index: node.snapshot_index,
            lag: node.lag,
            disk_bytes: node.disk_bytes,
            state_hash: format!("{:016x}", node.state_hash),
            disk_free_bytes: node.disk_free_bytes,
            sync_p50_us: node.sync_p50_us,
            sync_p99_us: node.sync_p99_us,
            clock_ahead_ms: node.clock_ahead_ms,
            is_empty: node.is_empty,
            cannot_commit: node.cannot_commit,
            lag_reason: node.lag_reason,
        }
    }
}

impl StatusOutput {
    fn to_text(&self) -> String {
        let leader = self
            .leader
            .map_or_else(|| "none".to_owned(), |id| id.to_string());
        let mut summary = Vec::new();
        if !self.outlook.is_empty() {
            summary.push(("outlook", escape_control(&self.outlook)));
        }
        if !self.clock_trouble.is_empty() {
            summary.push(("clocks", escape_control(&self.clock_trouble)));
        }
        summary.extend([
            ("leader", leader),
            ("term", self.term.to_string()),
            ("cluster_id", escape_control(&self.cluster_id)),
            ("cluster_version", self.cluster_version.to_string()),
            ("last_backup", format_last_backup(self.last_backup.as_ref())),
        ]);
        summary.extend(
            self.changes
                .iter()
                .map(|change| ("under way", escape_control(change))),
        );
        let titles = [
            "id", "role", "address", "version", "log", "applied", "lag", "snapshot", "disk",
            "state",
        ];
        let mut rows = vec![header_row(&titles)];
        rows.extend(self.nodes.iter().map(|node| {
            vec![
                node.id.to_string(),
                escape_control(if node.is_empty { "empty" } else { &node.role }),
                escape_control(&node.address),
                escape_control(&node.version),
                node.last_log_index.to_string(),
                node.applied_index.to_string(),
                node.lag
                    .map_or_else(|| "?".to_owned(), |lag| lag.to_string()),
                node.snapshot_index.to_string(),
                node.disk_bytes.to_string(),
                node.state_hash.clone(),
            ]
        }));
        format_pairs(&summary) + &format_section("nodes", &format_table(&rows))
    }
}

/// Formats the last backup's time, size, location and caller, and any failures since then.
fn format_last_backup(backup: Option<&LastBackup>) -> String {
    let Some(backup) = backup else {
        return "none recorded".to_owned();
    };
    let mut text = match backup.time {
        0 => "none succeeded".to_owned(),
        time => {
            let by = match &*backup.caller {
                "" => &backup.address,
                caller => caller,
            };
            let (place, by) = (escape_control(&backup.place), escape_control(by));
            format!(
                "{}, {} bytes, {place}, by {by}",
                format_timestamp(time),
                backup.bytes
            )
        }
    };
    if backup.failures > 0 {
        let why = escape_control(&backup.last_failure);
        text.push_str(&format!(
            "\nfailed since: {} times, last: {why}",
            backup.failures
        ));
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{LastBackup, Node, StatusOutput, StatusResponse, format_last_backup};

    #[test]
    fn the_last_backup_is_told() {
        assert_eq!(format_last_backup(None), "none recorded");
        let mut backup = LastBackup {
            time: 1_000_000_000,
            bytes: 5,
            place: "s3://b/p".into(),
            address: "10.0.0.7".into(),
            ..LastBackup::default()
        };
        let stored = "1970-01-01T00:00:01Z, 5 bytes, s3://b/p, by 10.0.0.7";
        assert_eq!(format_last_backup(Some(&backup)), stored);
        backup.caller = "ops".into();
        backup.failures = 2;
        backup.last_failure = "no bucket".into();
        let failed = "by ops\nfailed since: 2 times, last: no bucket";
        assert!(format_last_backup(Some(&backup)).ends_with(failed));
    }

    #[test]
    fn status_in_json() {
        let node = Node {
            id: 1,
            role: "leader".into(),
            state_hash: u64::MAX,
            ..Node::default()
        };
        let status = StatusResponse {
            leader: 1,
            term: 2,
            nodes: vec![node],
            ..StatusResponse::default()
        };
        let json = serde_json::to_string(&StatusOutput::from(status)).unwrap();
        let start = r#"{"leader":1,"nodes":[{"id":1,"role":"leader","#;
        assert!(json.starts_with(start), "{json}");
        assert!(
            json.contains(r#""state_hash":"ffffffffffffffff""#),
            "{json}"
        );
        let json = serde_json::to_string(&StatusOutput::from(StatusResponse::default())).unwrap();
        assert!(json.starts_with(r#"{"leader":null,"nodes":[]"#), "{json}");
    }
}
