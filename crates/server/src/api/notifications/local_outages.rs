//! Incidents during which nothing may be written: a lost quorum and a full disk.
//!
//! An affected node calls the webhook itself, and stores the incident as soon as it can. From then on, the leader sends
//! the remaining notifications.

use std::sync::Arc;
use std::time::Duration;

use tonic::Status;

use super::{delivery, recorder};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::incident_log::notices::{Event, Notice};
use crate::incident_log::{Entry, IncidentLog, MINUTE_NS, message};
use crate::node::health::Health;
use crate::node::{Node, is_disk_almost_full};
use crate::proto::cluster;
use crate::proto::durable::NoticeState;
use crate::proto::v1alpha1::{Incident, Task};
use crate::version;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a problem must last, which is longer than an election, and the interval between attempts to report it.
const DELAY_NS: i64 = MINUTE_NS / 3;

#[derive(Clone, Copy)]
pub enum Kind {
    Quorum,
    Disk,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Disk => "disk",
        }
    }

    /// Describes the problem, if this node has it.
    fn check(self, node: &Node) -> Option<String> {
        let id = || node.status().id.id();
        match self {
            Self::Quorum => node
                .quorum_problem()
                .map(|why| format!("node {} has no quorum, and rejects calls: {why}", id())),
            Self::Disk => node
                .disk_rejects_submits()
                .then(|| match node.health().get() {
                    Health::Tight(why) | Health::ReadOnly(why) => {
                        format!("on node {}, {why}", id())
                    }
                    _ => format!("on node {}, the disk is almost full", id()),
                }),
        }
    }

    /// Of the affected nodes that reach each other, only the first reports the problem.
    fn is_left_to_peer(self, own: u64, nodes: &[cluster::Node]) -> bool {
        nodes.iter().any(|peer| {
            peer.id < own
                && match self {
                    Self::Quorum => {
                        matches!(&*peer.role, "leader" | "follower" | "candidate")
                            && !peer.refuses_writes.is_empty()
                            && !peer.is_disk_stalled
                    }
                    Self::Disk => is_disk_almost_full(peer),
                }
        })
    }
}

struct Watcher {
    backend: Arc<Backend>,
    kind: Kind,
    /// When the problem began; 0 if there is none.
    since_ns: i64,
    next_attempt_ns: i64,
    /// The incident until it is stored, and its message, which keeps its id across attempts.
    unstored: Option<(Entry, Option<Task>)>,
    /// Whether an open incident may be stored, also from before a restart.
    may_be_stored: bool,
}

pub async fn watch(backend: Arc<Backend>, kind: Kind) {
    let mut watcher = Watcher {
        backend,
        kind,
        since_ns: 0,
        next_attempt_ns: 0,
        unstored: None,
        may_be_stored: true,
    };
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Errors are expected during an outage, and the next check tries again.
        let _ = watcher.check().await;
    }
}

impl Watcher {
    async fn check(&mut self) -> Result<(), Status> {
        let now = self.backend.node.clock().now();
        match self.kind.check(&self.backend.node) {
            Some(_) if self.since_ns == 0 => {
                (self.since_ns, self.next_attempt_ns) = (now.wall_ns, now.steady_ns + DELAY_NS)
            }
            Some(text) if now.steady_ns >= self.next_attempt_ns => {
                self.next_attempt_ns = now.steady_ns + DELAY_NS;
                self.open(text, now.wall_ns).await?;
                self.send().await;
                self.store(0).await?;
            }
            None if self.backend.node.health().is_ready() => {
                self.since_ns = 0;
                self.store(now.wall_ns).await?;
            }
            None => self.since_ns = 0,
            Some(_) => {}
        }
        Ok(())
    }

    async fn open(&mut self, text: String, now_ns: i64) -> Result<(), Status> {
        let node = &self.backend.node;
        let mut entry = self.entry(text);
        let mut earlier = node
            .read_local(|view| IncidentLog::read(view, now_ns))
            .map_err(to_status)?
            .entries;
        earlier.retain(|old| old.state.key == entry.state.key);
        if self.unstored.is_some() || earlier.iter().any(Entry::is_open) {
            return Ok(());
        }
        let nodes = node.nodes().await;
        if self.kind.is_left_to_peer(node.status().id.id(), &nodes) {
            return Ok(());
        }
        for absent in nodes.iter().filter(|peer| peer.role == "unreachable") {
            entry.text += &format!("; node {} is unreachable", absent.id);
        }
        entry.assign_id(now_ns);
        // The resolution of a flapping problem has not been reported, so its return needs no message.
        let is_news = !earlier
            .iter()
            .any(|old| old.state.notice() == NoticeState::Opened);
        let task = self
            .backend
            .webhook
            .as_ref()
            .filter(|_| is_news)
            .map(|webhook| {
                entry.state.set_notice(NoticeState::Due);
                let notice = Notice {
                    event: Event::Opened,
                    incident: entry.incident.clone(),
                };
                delivery::direct_task(message::for_notices(&[notice], &webhook.dashboard))
            });
        self.unstored = Some((entry, task));
        Ok(())
    }

    fn entry(&self, text: String) -> Entry {
        Entry::from(Incident {
            kind: self.kind.name().to_owned(),
            text,
            since: self.since_ns,
            subject: self.backend.node.status().id.id().to_string(),
            ..Incident::default()
        })
    }

    async fn send(&mut self) {
        if let (Some(webhook), Some((entry, Some(task)))) =
            (&self.backend.webhook, &mut self.unstored)
            && entry.state.notice() == NoticeState::Due
        {
            match webhook.send(task).await {
                Ok(()) => entry.state.set_notice(NoticeState::Opened),
                Err(error) => tracing::warn!("cannot deliver a notification: {}", error.message),
            }
        }
    }

    /// Stores the incident with this end, which is 0 while it lasts.
    async fn store(&mut self, until_ns: i64) -> Result<(), Status> {
        let node = &self.backend.node;
        if self.unstored.is_none() && (until_ns == 0 || !self.may_be_stored) {
            return Ok(());
        }
        if !version::INCIDENTS.is_in(node.version()) {
            self.unstored.take_if(|_| until_ns != 0);
            return Ok(());
        }
        let (key, now_ns) = (
            self.entry(String::new()).state.key,
            node.clock().now().wall_ns,
        );
        let mut log = node
            .read_local(|view| IncidentLog::read(view, now_ns))
            .map_err(to_status)?;
        // An earlier proposal with an unknown outcome may have stored it.
        let unstored = self
            .unstored
            .iter()
            .map(|(entry, _)| entry)
            .find(|new| log.entries.iter().all(|old| old.id != new.id));
        log.entries.extend(unstored.cloned());
        for own in log
            .entries
            .iter_mut()
            .filter(|one| one.is_open() && one.state.key == key)
        {
            own.until = until_ns;
        }
        recorder::store(node, &log, None).await?;
        (self.unstored, self.may_be_stored) = (None, until_ns == 0);
        Ok(())
    }
}
