//! Separates a restored cluster's incidents from those of the original, which may still be running.

use xxhash_rust::xxh3::xxh3_64;

use crate::diagnostics::incident_log::Entry;
use crate::proto::durable::{IncidentHeader, NoticeState, RecordIncidents, RestorePlan};
use crate::queue::incidents;
use crate::store::{Change, StoreError, View};
use crate::version;

/// The changes after which no incident counts as reported. A problem that persists is reported under a new id.
pub fn separate(
    view: &impl View,
    plan: &RestorePlan,
    backup_ns: i64,
) -> Result<Vec<Change>, StoreError> {
    let header = incidents::header(view)?;
    // All members must stage the same state, whatever their binaries.
    let is_agreed = plan.members.len() <= 1 || version::RESTORED_INCIDENTS.is_in(plan.version);
    if header.revision == 0 || !is_agreed {
        return Ok(Vec::new());
    }
    let mut record = RecordIncidents {
        // Without its body, a pending message is completed instead of sent.
        header: Some(IncidentHeader {
            revision: header.revision + 1,
            message_uuid: header.message_uuid,
            ..IncidentHeader::default()
        }),
        ..RecordIncidents::default()
    };
    for stored in incidents::read(view)? {
        let mut one = Entry::decode(stored)?;
        one.state.set_notice(NoticeState::None);
        one.state.serious_since_ns = 0;
        one.state.reported_causes.clear();
        let is_local =
            one.is_about_node() || matches!(&*one.kind, "certificate" | "config" | "issuer");
        if one.is_open() && is_local {
            one.until = backup_ns.max(one.since);
        } else if one.is_open() {
            record.deleted.push(one.id.clone());
            one.assign_id(xxh3_64(plan.cluster_id.as_bytes()).cast_signed());
        }
        record.written.insert(one.id.clone(), one.encode());
    }
    incidents::changes(view, record)
}
