//! Stores the incidents of this node's own problems.
//!
//! If nothing may be written, the node calls the webhook itself, and stores the incident as soon as it can. Until then, it
//! keeps the incident in a file, so that its resolution is also reported after a restart. The leader sends all other
//! notifications.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tonic::Status;

use super::node_problems::{Kind, NodeFiles};
use super::{delivery, recorder};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::blocking;
use crate::diagnostics::incident_log::notices::{Event, Notice};
use crate::diagnostics::incident_log::{Entry, IncidentLog, MINUTE_NS, message};
use crate::proto::durable::{NoticeState, StoredIncident};
use crate::proto::v1alpha1::{Incident, Task};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a problem must last, which is longer than an election, and the interval between attempts to report it.
const DELAY_NS: i64 = MINUTE_NS / 3;

struct Watcher {
    backend: Arc<Backend>,
    files: NodeFiles,
    kind: Kind,
    /// When the problem began; 0 if there is none.
    since_ns: i64,
    next_attempt_ns: i64,
    /// The incident until it is stored, and its message, which keeps its id across attempts.
    unstored: Option<(Entry, Option<Task>)>,
    /// Whether an open incident may be stored, also from before a restart.
    may_be_stored: bool,
}

pub async fn watch(backend: Arc<Backend>, files: NodeFiles, kind: Kind) {
    let mut watcher = Watcher {
        backend,
        files,
        kind,
        since_ns: 0,
        next_attempt_ns: 0,
        unstored: None,
        may_be_stored: true,
    };
    watcher.unstored = watcher.read_file().await.map(|entry| (entry, None));
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Errors are expected during an outage, and the next check tries again.
        let _ = watcher.check().await;
    }
}

impl Watcher {
    async fn check(&mut self) -> Result<(), Status> {
        let now = self.backend.node.clock().now();
        match self.kind.check(&self.backend, &self.files).await {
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
        for absent in nodes
            .iter()
            .filter(|peer| peer.role == "unreachable" && self.kind.prevents_writes())
        {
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
                    still_dead: 0,
                };
                delivery::direct_task(message::for_notices(&[notice], &webhook.sender(node)))
            });
        self.unstored = Some((entry, task.filter(|_| self.kind.prevents_writes())));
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
                Ok(()) => {
                    entry.state.set_notice(NoticeState::Opened);
                    let (bytes, path) = (entry.encode().encode_to_vec(), self.path());
                    // A full disk may reject even this.
                    _ = blocking::run(move || fs::write(path, bytes)).await;
                }
                Err(error) => tracing::warn!("cannot deliver a notification: {}", error.message),
            }
        }
    }

    fn path(&self) -> PathBuf {
        self.files
            .state_dir
            .join(format!("{}-incident", self.kind.name()))
    }

    async fn read_file(&self) -> Option<Entry> {
        self.backend.webhook.as_ref()?;
        let path = self.path();
        let bytes = blocking::run(move || fs::read(path)).await.ok()?.ok()?;
        let entry = Entry::decode(StoredIncident::decode(&*bytes).ok()?).ok()?;
        (entry.state.key == self.entry(String::new()).state.key).then_some(entry)
    }

    /// Stores the incident with this end, which is 0 while it lasts.
    async fn store(&mut self, until_ns: i64) -> Result<(), Status> {
        let node = &self.backend.node;
        if self.unstored.is_none() && (until_ns == 0 || !self.may_be_stored) {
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
        if self.unstored.is_some() && self.backend.webhook.is_some() {
            let path = self.path();
            _ = blocking::run(move || fs::remove_file(path)).await;
        }
        (self.unstored, self.may_be_stored) = (None, until_ns == 0);
        Ok(())
    }
}
