//! Deletes task logs: at an operator's request, at their size limit, after their retention, and after their task.
//!
//! The state machine knows logs only as records, so purging a task costs nothing extra. Instead, the leader keeps scanning
//! the pages.

use std::time::Duration;

use metrics::counter;

use super::INTERVAL;
use crate::clock;
use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{self, RecordWrite, WriteRecords, command::Kind};
use crate::read::task_logs;
use crate::store::rows::ExpiringKey;

/// The pages that are read while the state is locked.
const SCAN_PAGES: usize = 200;
/// A scan that finds nothing to delete pauses for this multiple of its own time.
const PAUSE_FACTOR: u32 = 100;
/// Limits that pause if the thread was descheduled during the scan.
const MAX_PAUSE: Duration = Duration::from_secs(1);

impl Node {
    /// Deletes the pages of a namespace whose keys begin with `prefix`, and returns the number of their attempts.
    ///
    /// # Errors
    /// As [`Node::execute`]. Some pages may have been deleted.
    pub async fn delete_logs(&self, namespace: &str, prefix: &str) -> Result<u64, NodeError> {
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        let (mut after, mut last_attempt, mut attempts) = (String::new(), String::new(), 0);
        loop {
            let mut writes = Vec::new();
            let last = self.read_local(|view| {
                let mut pages = task_logs::scan(view, (namespace, prefix), &after, SCAN_PAGES)?;
                for page in &pages {
                    let Some(write) = page.to_deletion(self.log_retention_s())? else {
                        continue;
                    };
                    writes.push(write);
                    if page.attempt_key() != last_attempt {
                        (last_attempt, attempts) = (page.attempt_key().to_owned(), attempts + 1);
                    }
                }
                Ok(pages.pop())
            })?;
            let Some(last) = last else {
                return Ok(attempts);
            };
            after = last.key;
            write_in_steps(self, &mut steps, namespace, writes).await?;
        }
    }
}

/// Runs until the node stops.
pub(super) async fn enforce_lifetimes(node: Node) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        if node.is_ready_leader()
            && let Err(error) = delete_obsolete(&node).await
        {
            tracing::warn!(%error, "cannot delete the logs of purged tasks; will retry");
        }
    }
}

async fn delete_obsolete(node: &Node) -> Result<(), NodeError> {
    let mut steps = StepThrottle::background();
    let sizes = node.read_local(|view| Ok(view.ledger().history().logs().clone()))?;
    let namespaces: Vec<_> = sizes
        .namespaces()
        .iter()
        .map(|(name, _)| name.clone())
        .collect();
    for namespace in namespaces {
        let namespace: &str = &namespace;
        let mut after = Some(String::new());
        while let Some(from) = after.filter(|_| node.is_ready_leader()) {
            let started = clock::monotonic();
            let (now, mut keys) = (node.clock.now(), Vec::new());
            after = node.read_local(|view| {
                let mut pages = task_logs::scan(view, (namespace, ""), &from, SCAN_PAGES)?;
                for page in &pages {
                    if page.is_obsolete(view, now, node.log_retention_s())? {
                        keys.push(page.key.clone());
                    }
                }
                Ok(pages.pop().map(|last| last.key))
            })?;
            if keys.is_empty() {
                let pause = (clock::monotonic() - started) * PAUSE_FACTOR;
                tokio::time::sleep(pause.min(MAX_PAUSE)).await;
            }
            delete(node, &mut steps, namespace, keys).await?;
        }
    }
    Ok(())
}

/// Deletes pages for the size limit. An eviction by `ForgetEarly` would open an incident.
pub(super) async fn evict(
    node: &Node,
    steps: &mut StepThrottle,
    namespace: &str,
    rows: Vec<durable::ExpiringKey>,
) -> Result<(), NodeError> {
    let keys = rows
        .iter()
        .filter_map(|row| match ExpiringKey::parse(&row.key)? {
            ExpiringKey::Record(_, key, _) => Some(key.to_owned()),
            _ => None,
        });
    delete(node, steps, namespace, Vec::from_iter(keys)).await?;
    counter!("corndogs_task_log_evicted_pages_total").increment(rows.len() as u64);
    Ok(())
}

/// Deletes pages like a client would.
async fn delete(
    node: &Node,
    steps: &mut StepThrottle,
    namespace: &str,
    keys: Vec<String>,
) -> Result<(), NodeError> {
    let deletion = |key| RecordWrite {
        key,
        ..RecordWrite::default()
    };
    let writes = keys.into_iter().map(deletion).collect();
    write_in_steps(node, steps, namespace, writes).await
}

async fn write_in_steps(
    node: &Node,
    steps: &mut StepThrottle,
    namespace: &str,
    mut writes: Vec<RecordWrite>,
) -> Result<(), NodeError> {
    while !writes.is_empty() {
        let step = |limit| {
            let writes = writes.drain(..writes.len().min(limit as usize)).collect();
            Kind::WriteRecords(WriteRecords {
                namespace: namespace.to_owned(),
                writes,
            })
        };
        steps.execute(node, Envelope::default(), step).await?;
    }
    tokio::task::yield_now().await;
    Ok(())
}
