//! Enforces the size limit of keyed records, by the rules of [`crate::queue::record_limit`].

use std::collections::BTreeMap;
use std::time::Duration;

use metrics::counter;

use super::eviction::Deleter;
use super::{log_deletion, may_enforce_size};
use crate::clock;
use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Node, NodeError};
use crate::proto::durable::WriteRecords;
use crate::queue::record_limit::candidates::{Candidates, Scan};
use crate::queue::record_limit::shares::{self, Oversized};
use crate::store::history_size::{HistorySize, Pool};
use crate::store::rows::{ExpiringKind, Name};

/// A scan that finds nothing is repeated after this multiple of its duration, up to a maximum.
const RESCAN_FACTOR: u32 = 4;
const MAX_RESCAN_DELAY: Duration = Duration::from_secs(20);
/// The longest pause between two steps of a scan.
const MAX_PAUSE: Duration = Duration::from_millis(100);

impl Node {
    /// Whether the size limit of records allows this command. Counts it as rejected otherwise.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn admit_records(&self, command: &WriteRecords) -> Result<bool, NodeError> {
        let max_bytes = self.max_result_bytes();
        let is_admitted = self.read_local(|view| shares::admits(view, command, max_bytes))?;
        if !is_admitted {
            count_rejected(1);
        }
        Ok(is_admitted)
    }

    /// Whether a rejected command would stay rejected, because eviction cannot make enough space.
    ///
    /// # Errors
    /// If the state can't be read.
    pub fn is_full_of_entries(&self, command: &WriteRecords) -> Result<bool, NodeError> {
        let max_bytes = self.max_result_bytes();
        self.read_local(|view| shares::is_full_of_entries(view, command, max_bytes))
    }
}

fn count_rejected(calls: u64) {
    counter!("corndogs_record_writes_rejected_total").increment(calls);
}

/// The last scan of a namespace.
#[derive(Default)]
struct LastScan {
    candidates: Candidates,
    namespace_bytes: u64,
    /// The earliest start of the next one, on the monotonic clock.
    next_at: Duration,
}

/// The pool whose limit is enforced.
pub(super) enum Limited {
    Records(Deleter),
    Logs,
}

impl Limited {
    pub fn records() -> Self {
        count_rejected(0);
        Self::Records(Deleter::new(ExpiringKind::Record))
    }
}

/// Runs until the node stops.
pub(super) async fn enforce_size(node: Node, mut limited: Limited) {
    let mut scans = BTreeMap::new();
    loop {
        if !may_enforce_size(&node).await {
            scans.clear();
        } else if let Err(error) = evict(&node, &mut limited, &mut scans).await {
            scans.clear();
            tracing::warn!(%error, "cannot delete old records; will retry");
        }
    }
}

/// Deletes the current excess, with at most one scan of each namespace, so that none starves the others.
async fn evict(
    node: &Node,
    limited: &mut Limited,
    scans: &mut BTreeMap<Name, LastScan>,
) -> Result<(), NodeError> {
    let (pool, max_bytes): (fn(&HistorySize) -> &Pool, _) = match limited {
        Limited::Records(_) => (HistorySize::records, node.max_result_bytes()),
        Limited::Logs => (HistorySize::logs, node.max_log_bytes()),
    };
    let sizes = node.read_local(|view| Ok(pool(view.ledger().history()).clone()))?;
    // This keeps the memory of all candidates proportional to the limit.
    scans.retain(|namespace, last| sizes.namespace_bytes(namespace) > last.namespace_bytes / 2);
    let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
    for oversized in shares::oversized(&sizes, max_bytes) {
        tokio::task::coop::consume_budget().await;
        let read_excess = || {
            node.read_local(|view| Ok(oversized.excess(pool(view.ledger().history()), max_bytes)))
        };
        if read_excess()? == 0 {
            continue;
        }
        let last = scans.entry(oversized.namespace.clone()).or_default();
        if last.candidates.is_empty() && clock::monotonic() >= last.next_at {
            *last = scan(node, &oversized, std::mem::take(&mut last.candidates)).await?;
        }
        let mut excess = read_excess()?;
        while excess > 0 && !last.candidates.is_empty() && node.is_ready_leader() {
            let rows =
                node.read_local(|view| last.candidates.take(view, &mut excess, MAX_STEP_TASKS))?;
            match limited {
                Limited::Records(deleter) => {
                    deleter.delete(node, &mut steps, rows, max_bytes).await?
                }
                Limited::Logs => {
                    log_deletion::evict(node, &mut steps, &oversized.namespace, rows).await?
                }
            }
        }
    }
    Ok(())
}

/// Scans a namespace, and leaves half of the time for calls.
async fn scan(
    node: &Node,
    oversized: &Oversized,
    previous: Candidates,
) -> Result<LastScan, NodeError> {
    let (started, wall_ns) = (clock::monotonic(), node.clock.now().wall_ns);
    let mut scan = Scan::new(
        oversized.namespace.clone(),
        oversized.bytes,
        wall_ns,
        previous,
    );
    let candidates = loop {
        let step_started = clock::monotonic();
        match node.read_local(|view| scan.step(view))? {
            Some(candidates) => break candidates,
            None => tokio::time::sleep((clock::monotonic() - step_started).min(MAX_PAUSE)).await,
        }
    };
    let mut next_at = clock::monotonic();
    if candidates.is_empty() {
        next_at += ((next_at - started) * RESCAN_FACTOR).min(MAX_RESCAN_DELAY);
    }
    Ok(LastScan {
        candidates,
        namespace_bytes: oversized.bytes,
        next_at,
    })
}
