//! The archive's status in the overview: its size, its effective retention, and a warning if the configured retentions
//! do not fit on the volume.

use crate::api::convert::formatting::quote;
use crate::api::convert::responses::saturating_i64;
use crate::node::history::ArchiveStats;
use crate::proto::v1alpha1::{ArchiveStatus, Incident};

/// Converts the archive's size and effective retention to their public message.
pub fn to_proto(survey: &ArchiveStats) -> ArchiveStatus {
    ArchiveStatus {
        tasks: saturating_i64(survey.tasks),
        bytes: saturating_i64(survey.total_bytes()),
        max_bytes: saturating_i64(survey.max_bytes.unwrap_or(0)),
        reach_s: saturating_i64(survey.effective_retention().as_secs()),
        is_trimmed: survey.is_trimmed(),
    }
}

/// The incident for explicit retentions that make the archive outgrow its size limit, if there are any.
pub fn retention_incident(survey: &ArchiveStats) -> Option<Incident> {
    let risk = survey.retention_risk()?;
    let growth = match risk.projected_bytes {
        u64::MAX => "grows indefinitely".to_owned(),
        bytes => format!(
            "will grow to about {} at the current rate",
            format_bytes(bytes)
        ),
    };
    let text = format!(
        "the archive is outgrowing its size limit of {}: the data with an explicit retention (largest queue: {}) uses {} and {growth}. \
         Other queues keep a shorter archive, and submits are rejected once the disk is full; shorten the retention, or grow the volume and raise --max-archive",
        format_bytes(survey.max_bytes?),
        quote(&risk.queue),
        format_bytes(risk.bytes),
    );
    Some(Incident {
        kind: "retention".to_owned(),
        text,
        queues: vec![risk.queue.to_string()],
        ..Incident::default()
    })
}

/// Formats a size for display, such as `1.5 GiB`.
pub fn format_bytes(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}
