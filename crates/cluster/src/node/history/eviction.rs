//! Deletes the oldest idempotency responses and finished runs when they exceed their size limits.

use std::time::Duration;

use metrics::counter;

use super::{as_ns, may_enforce_size};
use crate::node::step_throttle::{MAX_STEP_TASKS, StepThrottle};
use crate::node::{Envelope, Node, NodeError};
use crate::proto::durable::{ExpiringKey, ForgetEarly, command::Kind};
use crate::queue::Outcome;
use crate::queue::workflows::runs;
use crate::store::rows::{ExpiringKind, Expiry};
use crate::store::{StoreError, View};

/// Rows younger than this are kept regardless of their size: clients retry and read their runs within this time.
const MIN_AGE: Duration = Duration::from_secs(60);

/// Runs until the node stops.
pub(super) async fn enforce_size(node: Node) {
    let window_ns = as_ns(node.history.options.idempotency_window);
    let mut kinds = [
        Evictor::new(ExpiringKind::Response, window_ns),
        Evictor::new(ExpiringKind::Run, runs::RETENTION_NS),
    ];
    loop {
        if !may_enforce_size(&node).await {
            continue;
        }
        for evictor in &mut kinds {
            if let Err(error) = evictor.evict(&node).await {
                evictor.after = None;
                tracing::warn!(%error, "cannot delete old {}; will retry", evictor.kind.name());
            }
        }
    }
}

/// Selects the rows of one kind that expire first.
struct Evictor {
    kind: ExpiringKind,
    /// How long after its last change such a row expires, at most.
    lifetime_ns: i64,
    /// The scan position, in order of expiry. New rows of this kind sort after it, so rows of other kinds are skipped
    /// only once.
    after: Option<Expiry>,
    deleter: Deleter,
}

impl Evictor {
    fn new(kind: ExpiringKind, lifetime_ns: i64) -> Self {
        Self {
            kind,
            lifetime_ns,
            after: None,
            deleter: Deleter::new(kind),
        }
    }

    /// Deletes the current excess. Newer rows are left for the next call, so that one kind doesn't starve the other.
    async fn evict(&mut self, node: &Node) -> Result<(), NodeError> {
        let Some(max_bytes) = node.max_bytes_of(self.kind) else {
            return Ok(());
        };
        let now_ns = node.clock.now().steady_ns;
        let until_ns = now_ns.saturating_add(self.lifetime_ns - as_ns(MIN_AGE));
        let mut steps = StepThrottle::foreground(MAX_STEP_TASKS);
        while let Some(rows) =
            node.read_local(|view| self.oldest_rows(view, max_bytes, until_ns))?
        {
            self.deleter
                .delete(node, &mut steps, rows, max_bytes)
                .await?;
        }
        Ok(())
    }

    /// The next rows to delete. The list may be empty even though more follow. `None` if no more rows need to be, or
    /// may be, deleted.
    fn oldest_rows(
        &mut self,
        view: &dyn View,
        max_bytes: u64,
        until_ns: i64,
    ) -> Result<Option<Vec<ExpiringKey>>, StoreError> {
        let mut excess = view
            .ledger()
            .history()
            .bytes_of(self.kind)
            .saturating_sub(max_bytes);
        let (mut rows, mut examined) = (Vec::new(), 0);
        while excess > 0
            && examined < MAX_STEP_TASKS
            && let Some((expiry, footprint)) = view.next_expiry(self.after.as_ref())?
            && expiry.expires_ns <= until_ns
        {
            examined += 1;
            if ExpiringKind::of(&expiry.key) == Some(self.kind) {
                excess = excess.saturating_sub(footprint.disk_bytes());
                rows.push(ExpiringKey {
                    key: expiry.key.to_string(),
                    expires_ns: expiry.expires_ns,
                });
            }
            self.after = Some(expiry);
        }
        Ok((examined > 0).then_some(rows))
    }
}

/// Deletes selected rows of one kind, and reports that.
pub(super) struct Deleter {
    kind: ExpiringKind,
    has_warned: bool,
}

impl Deleter {
    pub fn new(kind: ExpiringKind) -> Self {
        // Registered at startup, because alerts detect a counter that increases, not one that appears.
        counter!("corndogs_history_evicted_total", "kind" => kind.name()).increment(0);
        Self {
            kind,
            has_warned: false,
        }
    }

    pub async fn delete(
        &mut self,
        node: &Node,
        steps: &mut StepThrottle,
        mut rows: Vec<ExpiringKey>,
        max_bytes: u64,
    ) -> Result<(), NodeError> {
        while !rows.is_empty() {
            let step = |limit| {
                let rows = rows.drain(..rows.len().min(limit as usize)).collect();
                Kind::ForgetEarly(ForgetEarly { rows })
            };
            if let Outcome::Forgotten { answers, .. } =
                steps.execute(node, Envelope::default(), step).await?
            {
                self.record_eviction(answers, max_bytes);
            }
        }
        tokio::task::yield_now().await;
        Ok(())
    }

    fn record_eviction(&mut self, rows: u64, max_bytes: u64) {
        let name = self.kind.name();
        counter!("corndogs_history_evicted_total", "kind" => name).increment(rows);
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                max_bytes,
                "{name} exceed their share of the volume, so the oldest are deleted before they expire; a larger volume keeps them longer"
            );
        }
    }
}
