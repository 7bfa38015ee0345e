//! The latest evictions. They are replicated, so that every node reports them, also after a restart.

use crate::proto::durable::{RecordEviction, RecordEvictions};
use crate::queue::base::document;
use crate::store::reserved::RECORD_EVICTIONS;
use crate::store::rows::ExpiringKey;
use crate::store::{Change, StoreError, View};

/// Changing either of these requires a new cluster version.
const MAX_NAMESPACES: usize = 20;
const QUIET_NS: u64 = 600_000_000_000;

/// The last period of evictions of each namespace, newest first.
///
/// # Errors
/// If the document is malformed.
pub fn read(view: &dyn View) -> Result<Vec<RecordEviction>, StoreError> {
    let stored: Option<RecordEvictions> = document::read(view, RECORD_EVICTIONS, "")?;
    Ok(stored.unwrap_or_default().namespaces)
}

/// Whether another eviction at this time would belong to the same period.
pub fn is_ongoing(period: &RecordEviction, wall_ns: i64) -> bool {
    wall_ns.abs_diff(period.last_ns) < QUIET_NS
}

/// The change that counts the records which `deletions` evict, if there are any.
pub(crate) fn count(view: &impl View, deletions: &[Change]) -> Result<Option<Change>, StoreError> {
    let now_ns = view.header().now.wall_ns;
    let (mut namespaces, mut is_changed) = (read(view)?, false);
    for change in deletions {
        if let Change::Forget { expiry, .. } = change
            && let Some(ExpiringKey::Record(namespace, _, "")) = ExpiringKey::parse(&expiry.key)
        {
            let position = namespaces.iter().position(|it| it.namespace == namespace);
            let mut period = position
                .map(|position| namespaces.remove(position))
                .filter(|period| is_ongoing(period, now_ns))
                .unwrap_or_else(|| RecordEviction {
                    namespace: namespace.to_owned(),
                    since_ns: now_ns,
                    ..RecordEviction::default()
                });
            period.last_ns = now_ns;
            period.records += 1;
            namespaces.insert(0, period);
            namespaces.truncate(MAX_NAMESPACES);
            is_changed = true;
        }
    }
    let stored = RecordEvictions { namespaces };
    Ok(is_changed.then(|| document::write(view, RECORD_EVICTIONS, "", &stored)))
}
