//! Records which cluster the state belongs to, which restores led to it, and which nodes were removed from it.

use crate::proto::durable::{Ancestry, Lineage, LogPoint, SetRemovals};
use crate::queue::Outcome;
use crate::queue::base::document;
use crate::queue::base::step::Step;
use crate::store::reserved::LINEAGE;
use crate::store::{Change, StoreError, View};
use crate::version;

/// Returns the lineage recorded in the state, which may be empty.
///
/// # Errors
/// If the document is malformed: the state is corrupt, or was written by a newer version.
pub fn read(view: &(impl View + ?Sized)) -> Result<Lineage, StoreError> {
    Ok(document::read(view, LINEAGE, "")?.unwrap_or_default())
}

/// Returns the backup that this cluster was restored from. Returns `None` if it was not restored, or if the recorded
/// lineage belongs to another cluster.
///
/// # Errors
/// As [`read`].
pub fn restored_from(
    view: &(impl View + ?Sized),
    cluster_id: &str,
) -> Result<Option<LogPoint>, StoreError> {
    let known = read(view)?;
    Ok(known
        .restored_from
        .filter(|_| known.cluster_id == cluster_id))
}

/// Returns the restores that led to a cluster. Before version 6, only the source of its backup is known.
pub fn ancestry(lineage: &Lineage) -> Ancestry {
    let sources = lineage.restored_from.iter();
    let source = Ancestry {
        restores: Vec::new(),
        superseded: sources.map(|point| point.cluster_id.clone()).collect(),
    };
    merge(lineage.ancestry.iter().chain([&source]))
}

/// Returns the union of several ancestries, which does not depend on their order.
pub fn merge<'a>(parts: impl IntoIterator<Item = &'a Ancestry>) -> Ancestry {
    let mut all = Ancestry::default();
    for part in parts {
        all.restores.extend(&part.restores);
        all.superseded.extend_from_slice(&part.superseded);
    }
    all.restores.sort_unstable();
    all.restores.dedup();
    all.superseded.sort_unstable();
    all.superseded.dedup();
    all
}

/// Returns the change that assigns a restored state to a new cluster.
pub fn set_origin(
    view: &impl View,
    cluster_id: String,
    restored_from: Option<LogPoint>,
    ancestry: Option<Ancestry>,
) -> Change {
    let lineage = Lineage {
        cluster_id,
        restored_from,
        ancestry: ancestry.filter(|_| view.has(version::ANCESTRY)),
        ..Lineage::default()
    };
    document::write(view, LINEAGE, "", &lineage)
}

pub(crate) fn set_removals(view: &impl View, set: SetRemovals) -> Result<Step, StoreError> {
    let mut lineage = read(view)?;
    for (id, applies_if_empty) in set.removed {
        *lineage.removed_nodes.entry(id).or_default() |= applies_if_empty;
    }
    for id in &set.readmitted {
        lineage.removed_nodes.remove(id);
    }
    let change = document::write(view, LINEAGE, "", &lineage);
    Ok((Outcome::Task(None), vec![change]))
}

/// Returns the change that records the cluster id, unless it is already recorded.
pub(crate) fn record_cluster_id(
    view: &impl View,
    cluster_id: String,
) -> Result<Option<Change>, StoreError> {
    let known = read(view)?;
    // An older binary may have restored this state and left the previous cluster's lineage in it.
    Ok((known.cluster_id != cluster_id).then(|| set_origin(view, cluster_id, None, None)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::durable::RaiseVersion;
    use crate::queue::admin::raise_version;
    use crate::store::{MemoryStore, ViewMut};

    fn raise(store: &mut MemoryStore, version: u32, cluster_id: &str) -> Lineage {
        let raise = RaiseVersion {
            version,
            cluster_id: cluster_id.into(),
        };
        for change in raise_version::step(store, raise).unwrap().1 {
            store.record(change).unwrap();
        }
        read(store).unwrap()
    }

    #[test]
    fn a_state_knows_its_cluster_from_a_version_on() {
        let mut store = MemoryStore::new();
        assert_eq!(raise(&mut store, 3, "one"), Lineage::default());
        assert_eq!(
            raise(&mut store, version::CLUSTER_ID.since, "one").cluster_id,
            "one"
        );
    }

    #[test]
    fn ancestry_is_stored_only_from_its_version_on() {
        let ancestry = Some(Ancestry {
            restores: vec![7],
            superseded: vec!["one".into()],
        });
        let mut store = MemoryStore::new();
        for (version, expected) in [
            (version::ANCESTRY.since - 1, &None),
            (version::ANCESTRY.since, &ancestry),
        ] {
            raise(&mut store, version, "one");
            let change = set_origin(&store, "two".into(), None, ancestry.clone());
            store.record(change).unwrap();
            assert_eq!(read(&store).unwrap().ancestry, *expected);
        }
    }

    #[test]
    fn removal_stays_strict_until_the_node_is_readmitted() {
        let mut store = MemoryStore::new();
        let mut set = |removed: &[(u64, bool)], readmitted: &[u64]| {
            let set = SetRemovals {
                removed: removed.iter().copied().collect(),
                readmitted: readmitted.to_vec(),
            };
            for change in set_removals(&store, set).unwrap().1 {
                store.record(change).unwrap();
            }
            Vec::from_iter(read(&store).unwrap().removed_nodes)
        };
        set(&[(2, false), (3, true)], &[]);
        assert_eq!(set(&[(3, false)], &[]), [(2, false), (3, true)]);
        assert_eq!(set(&[], &[3, 4]), [(2, false)]);
    }

    #[test]
    fn a_restored_state_keeps_where_it_came_from() {
        let mut store = MemoryStore::new();
        let point = LogPoint {
            cluster_id: "one".into(),
            index: 7,
            ..LogPoint::default()
        };
        let change = set_origin(&store, "two".into(), Some(point.clone()), None);
        store.record(change).unwrap();
        let raised = raise(&mut store, version::CLUSTER_ID.since, "two");
        assert_eq!(raised.restored_from, Some(point));
        // The state was restored again, by a binary that doesn't record lineage.
        let other = raise(&mut store, version::CLUSTER_ID.since, "three");
        assert_eq!(
            (other.cluster_id.as_str(), other.restored_from),
            ("three", None)
        );
    }
}
