//! The incidents for values that were lost to disk corruption, and for failed backups.

use crate::api::convert::formatting::format_count;
use crate::node::LastBackup;
use crate::proto::v1alpha1::Incident;
use crate::queue::maintenance::lost_values;
use crate::store::{StoreError, View};

/// The last period of losses, if it ended after `since_ns`. It can name a value of any queue.
pub fn incident(
    view: &dyn View,
    since_ns: i64,
    now_ns: i64,
) -> Result<Option<Incident>, StoreError> {
    let last =
        lost_values::last_period(view, now_ns)?.filter(|(period, _)| period.last_ns > since_ns);
    Ok(last.map(|(period, is_ongoing)| Incident {
        kind: "lost".to_owned(),
        text: format!(
            "disk corruption destroyed every copy of {}, including {}; check the disks, and the dead-letter queue for affected tasks",
            format_count(period.values, "value"),
            lost_values::describe(&period.example.unwrap_or_default()),
        ),
        since: period.since_ns,
        until: if is_ongoing { 0 } else { period.last_ns },
        ..Incident::default()
    }))
}

pub fn backup_incident(last: LastBackup) -> Option<Incident> {
    let failed = match last.failures_since {
        0 => return None,
        1 => "the last backup has".to_owned(),
        count => format!("the last {count} backups have"),
    };
    Some(Incident {
        kind: "backup".to_owned(),
        text: format!("{failed} failed: {:.200}", last.last_failure),
        ..Incident::default()
    })
}
