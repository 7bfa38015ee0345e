//! The progress that workers report between two lease extensions.
//!
//! A report isn't worth a log entry, so nodes keep reports in memory and broadcast them to each other. The next
//! extension persists the progress, and so does a failure.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::{Node, NodeError};
use crate::proto::durable::{Command, Extend, Progress, Target, command::Kind};
use crate::proto::peer::SaidProgress;
use crate::queue::Outcome;
use crate::queue::base::lookup;
use crate::store::View;
use crate::store::rows::Task;
use crate::{background, clock};

/// The maximum number of tasks whose progress is kept in memory. For further tasks, progress appears with the next
/// extension.
const MAX_TASKS: usize = 100_000;
/// Reports that arrive within this time are sent to the other nodes together.
const BROADCAST_DELAY: Duration = Duration::from_millis(100);
/// The timeout for a peer's response. A slower peer still receives later reports.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the reports of tasks that are no longer leased are purged. A lagging node may not yet know that a task is
/// leased.
const PURGE_INTERVAL: Duration = Duration::from_mins(1);

/// The newest report of each task, on this node.
#[derive(Default)]
pub struct ProgressReports {
    known: Mutex<HashMap<Uuid, TaskReport>>,
    has_news: Notify,
}

struct TaskReport {
    said: SaidProgress,
    /// Whether the report came from a worker and has not been broadcast yet.
    is_untold: bool,
    /// When the report arrived, on the monotonic clock.
    came_at: Duration,
}

impl ProgressReports {
    fn record(&self, said: SaidProgress, is_untold: bool) {
        let Ok(uuid) = Uuid::from_slice(&said.uuid) else {
            return;
        };
        let mut known = self.known.lock();
        let is_full = known.len() >= MAX_TASKS;
        let newer = |known: &TaskReport| known.said.at_ns >= said.at_ns;
        if known.get(&uuid).map_or(is_full, newer) {
            return;
        }
        let report = TaskReport {
            said,
            is_untold,
            came_at: clock::monotonic(),
        };
        known.insert(uuid, report);
        drop(known);
        if is_untold {
            self.has_news.notify_one();
        }
    }

    fn has_newer(&self, uuid: Uuid, at_ns: i64) -> bool {
        let known = self.known.lock();
        known
            .get(&uuid)
            .is_some_and(|known| known.said.at_ns > at_ns)
    }

    fn take_unsent(&self) -> Vec<SaidProgress> {
        let mut known = self.known.lock();
        let untold = known.values_mut().filter(|report| report.is_untold);
        let told = untold.map(|report| {
            report.is_untold = false;
            report.said.clone()
        });
        told.collect()
    }

    /// The tasks and attempts whose reports are at least `PURGE_INTERVAL` old.
    fn stale(&self) -> Vec<(Uuid, i64)> {
        let now = clock::monotonic();
        let known = self.known.lock();
        let old = known
            .iter()
            .filter(|(_, report)| now.saturating_sub(report.came_at) >= PURGE_INTERVAL);
        old.map(|(uuid, report)| (*uuid, report.said.attempt))
            .collect()
    }
}

impl Node {
    /// Records a worker's progress on a task that it holds, without extending the lease.
    ///
    /// # Errors
    /// As [`Node::read`].
    pub async fn report_progress(&self, said: Extend) -> Result<Outcome, NodeError> {
        let target = said.target.as_ref();
        // Recording the report before the read lets an extension that arrives meanwhile replace it.
        let local = self.read_local(|view| lookup::find_in_flight(view, target));
        let early = local
            .ok()
            .and_then(|found| self.record_progress(&found, said.progress.clone()));
        let found = self
            .read(|view| lookup::find_in_flight(view, target))
            .await?;
        // Recording it again keeps an extension that arrived before it from hiding it.
        if !early.is_some_and(|(uuid, at_ns)| self.reports.has_newer(uuid, at_ns)) {
            self.record_progress(&found, said.progress);
        }
        Ok(found)
    }

    /// Like `report_progress`, for a task that this node delivered to the worker, so that the local state has the
    /// lease.
    ///
    /// # Errors
    /// As [`Node::read_local`].
    pub fn report_progress_local(&self, said: Extend) -> Result<Outcome, NodeError> {
        let found = self.read_local(|view| lookup::find_in_flight(view, said.target.as_ref()))?;
        self.record_progress(&found, said.progress);
        Ok(found)
    }

    /// Records a report if its task was found, and returns the task's uuid with the report's timestamp.
    fn record_progress(&self, found: &Outcome, progress: Option<Progress>) -> Option<(Uuid, i64)> {
        let Outcome::Task(Some(task)) = found else {
            return None;
        };
        let at_ns = self.clock.now().wall_ns;
        let said = SaidProgress {
            uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
            attempt: task.attempt,
            progress,
            at_ns,
        };
        self.reports.record(said, true);
        Some((task.uuid, at_ns))
    }

    /// Adds the last reported progress to an extension that has none, so that the extension persists it. An extension's own
    /// progress replaces the report, if this node has received it.
    pub fn attach_progress(&self, extend: &mut Extend) {
        let Some(target) = &extend.target else {
            return;
        };
        let mut known = self.reports.known.lock();
        if !known.is_empty()
            && let Ok(uuid) = Uuid::from_slice(&target.uuid)
            && let Some(report) = known.get_mut(&uuid)
            && report.said.attempt == target.attempt
        {
            match extend.progress {
                None => extend.progress.clone_from(&report.said.progress),
                Some(_) if report.said.progress.is_none() => {}
                // Broadcast a tombstone, which supersedes the other nodes' copies.
                Some(_) => {
                    report.said.progress = None;
                    report.said.at_ns += 1;
                    report.is_untold = true;
                    self.reports.has_news.notify_one();
                }
            }
        }
    }

    /// Stores the last reported progress ahead of a failure, which would otherwise lose it.
    pub(super) fn store_progress_before(&self, command: &Command) {
        if let Some(Kind::Fail(fail)) = &command.kind
            && !self.reports.known.lock().is_empty()
            && let Ok(Outcome::Task(Some(task))) =
                self.read_local(|view| lookup::find_in_flight(view, fail.target.as_ref()))
        {
            self.store_progress(&task);
        }
    }

    /// Proposes an extension with the task's progress, if only memory has that. Later proposals are applied after it.
    pub(super) fn store_progress(&self, task: &Task) {
        let Some(progress) = self.latest_progress(task) else {
            return;
        };
        let target = Target {
            uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
            attempt: task.attempt,
            current_state: task.current_state.to_string(),
            checked_queue: task.queue.to_string(),
            ..Target::default()
        };
        let extend = Extend {
            target: Some(target),
            progress: Some(progress),
            ..Extend::default()
        };
        // A proposal that has no waiter may be discarded.
        let stored = self.execute(Kind::Extend(extend), None);
        background::spawn(async { drop(stored.await) });
    }

    /// Records progress reports received from another node.
    pub(super) fn merge_peer_progress(&self, said: Vec<SaidProgress>) {
        for one in said {
            self.reports.record(one, false);
        }
    }

    /// The progress that a task's worker has reported since the task's row was written.
    pub fn latest_progress(&self, task: &Task) -> Option<Progress> {
        let known = self.reports.known.lock();
        let said = &known.get(&task.uuid)?.said;
        let is_news = said.attempt == task.attempt && said.at_ns > task.update_time_ns;
        said.progress
            .clone()
            .filter(|_| is_news && task.is_in_flight())
    }
}

/// Sends new reports to the other nodes.
pub async fn broadcast(node: Node) {
    loop {
        node.reports.has_news.notified().await;
        sleep(BROADCAST_DELAY).await;
        let said = node.reports.take_unsent();
        let status = node.raft.status();
        let others = status
            .members
            .iter()
            .filter(|member| member.id != status.id);
        let told = others.map(|member| {
            let told = node.peers.send_progress(member.id, said.clone());
            timeout(RESPONSE_TIMEOUT, told)
        });
        join_all(told).await;
    }
}

/// Purges the reports of tasks that are no longer leased.
pub async fn purge_stale(node: Node) {
    loop {
        sleep(PURGE_INTERVAL).await;
        for (uuid, attempt) in node.reports.stale() {
            let is_held = |view: &dyn View| {
                let task = view.live(uuid)?;
                Ok(task.is_some_and(|task| task.is_in_flight() && task.attempt == attempt))
            };
            if let Ok(false) = node.read_local(is_held) {
                node.reports.known.lock().remove(&uuid);
            }
        }
    }
}
