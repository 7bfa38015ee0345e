//! Stored incidents. The server detects them, and limits their number and size.

use super::base::document;
use super::base::step::{Step, reject};
use super::tasks::submit;
use super::{Outcome, Rejection};
use crate::now::Now;
use crate::proto::durable::{IncidentHeader, RecordIncidents, StoredIncident};
use crate::store::reserved::INCIDENTS;
use crate::store::{Change, StoreError, View};

/// The revision keeps a former leader, or a repeated proposal, from notifying twice.
pub(super) fn step(
    view: &impl View,
    now: Now,
    record: RecordIncidents,
) -> Result<Step, StoreError> {
    let RecordIncidents {
        header,
        written,
        mut deleted,
        notification,
    } = record;
    let next = self::header(view)?.revision.wrapping_add(1);
    let Some(header) = header.filter(|it| it.revision == next && !written.contains_key("")) else {
        return Ok(reject(Rejection::Malformed {
            reason: "it does not follow the stored incidents",
        }));
    };
    let (outcome, mut changes) = match notification {
        Some(task) => submit::step(view, now, *task)?,
        None => (Outcome::Task(None), Vec::new()),
    };
    if matches!(outcome, Outcome::Refused(_)) {
        return Ok((outcome, changes));
    }
    changes.push(document::write(view, INCIDENTS, "", &header));
    deleted.retain(|id| {
        !id.is_empty() && !written.contains_key(id) && view.documents().get(INCIDENTS, id).is_some()
    });
    deleted.sort_unstable();
    deleted.dedup();
    changes.extend(
        deleted
            .into_iter()
            .map(|id| document::replace(view, INCIDENTS, id, None)),
    );
    changes.extend(
        written
            .into_iter()
            .map(|(id, one)| document::write(view, INCIDENTS, id, &one)),
    );
    Ok((outcome, changes))
}

/// Returns the changes that store a record without a log entry, for a restore.
///
/// # Errors
/// If a document is malformed.
pub fn changes(view: &impl View, record: RecordIncidents) -> Result<Vec<Change>, StoreError> {
    Ok(step(view, Now::default(), record)?.1)
}

/// Returns the revision, and the latest notification.
///
/// # Errors
/// If the document is malformed.
pub fn header(view: &(impl View + ?Sized)) -> Result<IncidentHeader, StoreError> {
    Ok(document::read(view, INCIDENTS, "")?.unwrap_or_default())
}

/// Returns all stored incidents.
///
/// # Errors
/// If a document is malformed.
pub fn read(view: &(impl View + ?Sized)) -> Result<Vec<StoredIncident>, StoreError> {
    let named = view
        .documents()
        .of_kind(INCIDENTS)
        .filter(|(id, _)| !id.is_empty());
    named
        .map(|(_, value)| document::decode(INCIDENTS, value))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, ViewMut};

    #[test]
    fn change_applies_only_to_the_revision_that_it_follows() {
        let mut store = MemoryStore::new();
        for (revision, written, deleted, expected) in [
            (1, "a", "a", 1),
            (1, "b", "", 1),
            (3, "b", "", 1),
            (2, "", "a", 1),
            (2, "b", "", 2),
            (3, "b", "a", 1),
        ] {
            let record = RecordIncidents {
                header: Some(IncidentHeader {
                    revision,
                    ..IncidentHeader::default()
                }),
                written: [(written.into(), StoredIncident::default())].into(),
                deleted: vec![deleted.into(); 2],
                notification: None,
            };
            for change in step(&store, Now::default(), record).unwrap().1 {
                store.record(change).unwrap();
            }
            assert_eq!(read(&store).unwrap().len(), expected);
        }
    }
}
