//! Raise version: switches the cluster to a later version.

use super::lineage;
use crate::proto::durable::RaiseVersion;
use crate::queue::Outcome;
use crate::queue::base::step::Step;
use crate::queue::limits::set_queue;
use crate::queue::workflows::retained_parts;
use crate::store::{Change, StoreError, View};
use crate::version;

/// Returns the changes that raise the state to `version`, unless it already has that or a later one.
pub fn changes(view: &impl View, version: u32) -> Vec<Change> {
    let before = view.header().version;
    let mut changes = Vec::new();
    if version > before {
        changes.push(Change::RaiseVersion(version));
        changes.extend(retained_parts::start_relinking(view, version));
        changes.extend(set_queue::raise_version(view, version));
    }
    changes
}

pub(crate) fn step(view: &impl View, raise: RaiseVersion) -> Result<Step, StoreError> {
    let version = view.header().version.max(raise.version);
    let mut changes = changes(view, version);
    if version::CLUSTER_ID.is_in(version) && !raise.cluster_id.is_empty() {
        changes.extend(lineage::record_cluster_id(view, raise.cluster_id)?);
    }
    Ok((Outcome::Version(version), changes))
}
