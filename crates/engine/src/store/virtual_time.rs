//! The virtual times of fair scheduling (start-time fair queuing): between the groups of a queue, and between the queues
//! of a shared limit. Each is an expiring row.

use crate::proto::durable::Turn;
use crate::store::error::Result;
use crate::store::ledger::keyed_limits::Limit;
use crate::store::limit_capacity::{load_row, replace_row};
use crate::store::rows::{ExpiringKey, VirtualClock};
use crate::store::{Change, View};
use crate::version;

const RETENTION_NS: i64 = 3_600_000_000_000;

impl VirtualClock<'_> {
    /// Reads the virtual time.
    ///
    /// # Errors
    /// If reading the view fails.
    pub fn load(self, view: &(impl View + ?Sized)) -> Result<Turn> {
        load_row(view, &ExpiringKey::VirtualTime(self).name())
    }

    /// Returns the changes that store the virtual time.
    ///
    /// # Errors
    /// If reading the view fails.
    pub fn save(self, view: &(impl View + ?Sized), turn: Turn) -> Result<Vec<Change>> {
        let expires_ns = view.header().now.steady_ns.saturating_add(RETENTION_NS);
        replace_row(
            view,
            ExpiringKey::VirtualTime(self).name(),
            expires_ns,
            &turn,
        )
    }
}

/// The limit whose units the groups of a fair queue share equally in a stage: its oldest quota with a period and without keys.
pub fn shared_quota<'a>(
    view: &'a (impl View + ?Sized),
    queue: &str,
    stage: &str,
) -> Option<&'a Limit> {
    if !view.has(version::FAIR_QUEUES) {
        return None;
    }
    let limits = view.controls().limits().for_stage(queue, stage);
    let quotas = limits
        .filter(|limit| limit.is_shared() && limit.kept.per_s > 0 && !limit.kept.unit.is_empty());
    let number = quotas.map(|limit| limit.kept.number).min()?;
    view.controls()
        .limits()
        .get_by_number(number)
        .map(|limit| &**limit)
}
