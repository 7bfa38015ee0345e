//! A follower loses acknowledged entries at the end of its log, and returns far behind the leader.
//!
//! The follower is killed after it has acknowledged an entry and before the leader has committed it, so no node can detect the loss.
//! When it returns, it rejects the first of several pipelined requests with a conflict, and the leader must resend the entries.
//!
//! This fault runs alone, after all others: a restart or an election would end a stall before the liveness check reports it.

use std::error::Error;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use corndogs_cluster::raft::member_id::MemberId;
use corndogs_log::{LogRecord, RecordReader};
use corndogs_protocol::proto::cluster::NoteBackupRequest;
use corndogs_protocol::proto::cluster::cluster_service_client::ClusterServiceClient;
use turmoil::Sim;

use crate::client::channel;
use crate::disk;
use crate::liveness::applied_index;
use crate::nemesis::Nemesis;
use crate::node::{NODES, host_name};
use crate::world::{has_converged, running_nodes, with_world};

/// One seed in this many has the fault.
const SEED_INTERVAL: u64 = 3;
/// How many entries the follower misses: more than the 64 that fit into one request.
const MISSED_ENTRIES: u64 = 80;
/// The longest wait for an opportunity to kill a follower.
const MAX_WAIT_MS: u64 = 2000;
/// The longest time that the follower stays down.
const MAX_DOWNTIME_MS: u64 = 3000;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const WRITER_PAUSE: Duration = Duration::from_millis(20);

/// A killed follower.
#[derive(Clone, Copy)]
pub struct Victim {
    member: MemberId,
    /// The last entry that it had applied. Its checkpoint may contain that entry, so its log must keep it.
    applied: u64,
    /// The last entry that the leader knew it to have.
    acknowledged: u64,
    /// The last entry in its log.
    last: u64,
}

/// The stages of the fault.
#[derive(Clone, Copy)]
pub enum TailLoss {
    /// Waits until the cluster has recovered from the other faults.
    Planned,
    /// Waits until a follower has just acknowledged an entry.
    Waiting { until_ms: u64 },
    /// The follower is down, and the other nodes commit more entries.
    Down { victim: Victim, until_ms: u64 },
    /// The follower runs again and must apply this index. The liveness check bounds the wait.
    CatchingUp { id: u64, index: u64 },
    /// The fault has ended, or this seed does not have it.
    Finished,
}

impl TailLoss {
    /// Plans the fault if this seed has it.
    pub fn new(seed: u64) -> Self {
        let is_planned = seed.is_multiple_of(SEED_INTERVAL);
        with_world(|world| world.is_tail_loss_pending = is_planned);
        match is_planned {
            true => Self::Planned,
            false => Self::Finished,
        }
    }

    /// Whether the follower must not be started yet.
    pub fn keeps_node_down(&self) -> bool {
        matches!(self, Self::Down { .. })
    }

    /// Whether the final check may begin.
    pub fn is_finished(&self) -> bool {
        matches!(self, Self::Finished)
    }

    /// Moves to the next stage if its condition holds.
    pub fn advance(&mut self, sim: &mut Sim<'_>, nemesis: &mut Nemesis, now_ms: u64) {
        match *self {
            Self::Planned if has_converged() => {
                let until_ms = now_ms + MAX_WAIT_MS;
                *self = Self::Waiting { until_ms };
            }
            Self::Waiting { until_ms } if now_ms >= until_ms => {
                *self = Self::skipped("no opportunity to kill a follower");
            }
            Self::Waiting { .. } => {
                if let Some(victim) = find_victim() {
                    nemesis.crash(sim, victim.member.id(), false, now_ms);
                    // On an open stream, the leader would soon note that the follower had a committed entry.
                    for node in running_nodes() {
                        node.peers().restart_replication(victim.member);
                    }
                    let until_ms = now_ms + MAX_DOWNTIME_MS;
                    *self = Self::Down { victim, until_ms };
                }
            }
            Self::Down { victim, until_ms } => {
                // Both other nodes have applied this index, so every entry that the follower loses is still on a quorum.
                let index = running_nodes().iter().map(applied_index).min().unwrap_or(0);
                if index >= victim.last + MISSED_ENTRIES {
                    *self = Self::lose_tail(victim, index);
                } else if now_ms >= until_ms {
                    *self = Self::skipped("too few entries were committed");
                }
            }
            Self::CatchingUp { id, index } => {
                let applied = with_world(|world| world.nodes[&id].node.as_ref().map(applied_index));
                if applied >= Some(index) {
                    *self = Self::Finished;
                }
            }
            Self::Planned | Self::Finished => {}
        }
        with_world(|world| {
            world.is_tail_loss_pending = !self.is_finished();
            world.needs_entries = matches!(self, Self::Waiting { .. } | Self::Down { .. });
        });
    }

    /// Removes the entries that no node knows the follower to have had as committed. Responses that were in flight at the kill have
    /// arrived by now, so the follower has no reason to refuse to start, and a refusal is a violation.
    fn lose_tail(victim: Victim, index: u64) -> Self {
        let (id, others) = (victim.member.id(), running_nodes());
        let known = others
            .iter()
            .map(|node| node.peers().acked_index(victim.member));
        let first_lost = known.fold(victim.applied, u64::max) + 1;
        if first_lost > victim.acknowledged {
            return Self::skipped("the entry was already committed");
        }
        let dir = with_world(|world| world.nodes[&id].dir.clone());
        match truncate_log(&dir, first_lost) {
            Ok(true) => {
                let what = format!(
                    "{} from entry {first_lost}, returns at {index}",
                    host_name(id)
                );
                with_world(|world| world.record_event("tail lost", &what));
                Self::CatchingUp { id, index }
            }
            Ok(false) => Self::skipped("the tail of the log holds more than entries"),
            Err(error) => {
                with_world(|world| {
                    world.record_violation(format!("cannot inject the tail loss: {error}"))
                });
                Self::Finished
            }
        }
    }

    fn skipped(why: &str) -> Self {
        with_world(|world| world.record_event("tail loss skipped", why));
        Self::Finished
    }
}

/// Appends entries through the leader while the fault needs them. The ordinary clients would wait for the stopped follower instead.
/// A backup note is one entry, and changes no task.
pub async fn write_entries() {
    while with_world(|world| world.is_tail_loss_pending) {
        let leader = running_nodes()
            .into_iter()
            .find(|node| node.is_ready_leader());
        let leader = leader.map(|node| node.raft().me().id());
        if let Some(leader) = leader {
            let mut service = ClusterServiceClient::new(channel(leader));
            while with_world(|world| world.needs_entries) {
                let request = NoteBackupRequest {
                    bytes: 1,
                    ..NoteBackupRequest::default()
                };
                let response =
                    tokio::time::timeout(CALL_TIMEOUT, service.note_backup(request)).await;
                if !matches!(response, Ok(Ok(_))) {
                    break;
                }
            }
        }
        tokio::time::sleep(WRITER_PAUSE).await;
    }
}

/// A follower that has acknowledged an entry that the leader has not committed yet.
fn find_victim() -> Option<Victim> {
    let nodes = running_nodes();
    let leader = nodes.iter().find(|node| node.is_ready_leader())?;
    let status = leader.status();
    if status.is_changing || status.members.len() as u64 != NODES {
        return None;
    }
    nodes
        .iter()
        .filter(|node| !node.is_ready_leader())
        .find_map(|node| {
            let member = node.raft().me();
            let victim = Victim {
                member,
                applied: applied_index(node),
                acknowledged: status.member(member.id())?.matched_index?,
                last: node.raft().log().last_index(),
            };
            let known = victim.applied.max(leader.peers().acked_index(member));
            (victim.acknowledged > known).then_some(victim)
        })
}

/// Truncates the log of a stopped node before the entry `first_lost`. Changes nothing and returns false if that would also remove a
/// vote, a truncation, a purge or a whole file.
fn truncate_log(dir: &Path, first_lost: u64) -> Result<bool, Box<dyn Error>> {
    let files = corndogs_log::list_segments(&dir.join("group-0/log"))?;
    let (_, newest) = files.last().ok_or("the log has no file")?;
    let mut records = RecordReader::open(newest)?;
    let mut length = None;
    loop {
        let offset = records.offset();
        match records.next() {
            Some(Ok(LogRecord::Entry(id, _))) if id.index == first_lost => length = Some(offset),
            Some(Ok(LogRecord::Entry(..) | LogRecord::Committed(_) | LogRecord::State(_))) => {}
            Some(Ok(_)) => length = None,
            Some(Err(_)) | None => break,
        }
    }
    let Some(length) = length else {
        return Ok(false);
    };
    File::options().write(true).open(newest)?.set_len(length)?;
    // This note would reveal the loss if it happened to cover the tail. It is never synced, so a crash may lose it.
    match fs::remove_file(dir.join("group-0/log-synced")) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    disk::make_durable(dir)?;
    Ok(true)
}
