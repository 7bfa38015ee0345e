//! Incidents without the content of tasks, for callers with the role `monitor`.
//!
//! An incident keeps its text and subject only if its kind is listed here. All others are described again, from their
//! counts and queues.

use super::stalls;
use crate::api::convert::formatting::{
    escape_bidi, format_count, format_list, format_number, quote,
};
use crate::proto::v1alpha1::Incident;

/// The kinds whose text and subject consist of numbers, names and operators' words, and never quote or identify a task.
const KINDS_WITHOUT_CONTENT: &[&str] = &[
    "backup",
    "certificate",
    "config",
    "denied",
    "disk",
    "evicted",
    "expired",
    "issuer",
    "memory",
    "node",
    "paused",
    "paused_function",
    "quorum",
    "rejected",
    "retention",
    "schedule",
    "skipped",
    "slower",
];
/// The other kinds whose subject is a worker's name.
const KINDS_ABOUT_WORKERS: &[&str] = &["hung", "vanished"];

/// Adds the `monitored` incidents that are not among the `readable` ones, without their content.
pub fn merge(readable: &mut Vec<Incident>, monitored: Vec<Incident>) {
    let mut added = Vec::new();
    for mut incident in monitored {
        if readable.iter().any(|other| is_same(other, &incident)) {
            continue;
        }
        // The caller may read a part of this incident, which keeps the id.
        if readable.iter().any(|other| other.id == incident.id) {
            incident.id.clear();
        }
        added.push(redact(incident));
    }
    readable.extend(added);
}

/// A caller who may read only some queues doesn't get the subjects of their stored incidents.
fn is_same(a: &Incident, b: &Incident) -> bool {
    (&a.id, &a.kind, &a.queues) == (&b.id, &b.kind, &b.queues)
        && (!a.queues.is_empty() || a.subject == b.subject)
}

fn redact(incident: Incident) -> Incident {
    // A paused limit's text has its key, which may be the name of a run.
    let is_paused_limit = incident.kind == "paused" && !incident.subject.is_empty();
    let has_no_content = KINDS_WITHOUT_CONTENT.contains(&&*incident.kind) && !is_paused_limit;
    let keeps_subject =
        has_no_content || is_paused_limit || KINDS_ABOUT_WORKERS.contains(&&*incident.kind);
    let mut redacted = Incident {
        id: incident.id,
        kind: incident.kind,
        since: incident.since,
        until: incident.until,
        done_at: incident.done_at,
        tasks: incident.tasks,
        dead: incident.dead,
        queues: incident.queues,
        is_minor: incident.is_minor,
        ..Incident::default()
    };
    if keeps_subject {
        redacted.subject = incident.subject;
    }
    redacted.text = match has_no_content {
        true => incident.text,
        false => escape_bidi(&describe(&redacted)),
    };
    redacted
}

fn describe(incident: &Incident) -> String {
    let queues = format_list(incident.queues.iter().map(String::as_str), "queue");
    let count = incident.tasks.unsigned_abs();
    let tasks = format_count(count, "task");
    let are = if count == 1 { "is" } else { "are" };
    let worker = match &*incident.subject {
        "" => "an unnamed worker".to_owned(),
        name => format!("worker {name}"),
    };
    match &*incident.kind {
        "failing" => match incident.dead.unsigned_abs() {
            0 => format!("{tasks} failed in {queues}"),
            dead => format!("{tasks} failed in {queues}: {} died", format_number(dead)),
        },
        "dead" => format!("{tasks} {are} dead in {queues}"),
        "paused" => format!(
            "{tasks} in {queues} {are} blocked by the limit {}, which is paused",
            quote(&incident.subject)
        ),
        "late" => format!("{queues} is late: {}", stalls::format_waiting(count)),
        "full" if incident.until == 0 => format!("{queues} is full and has rejected {tasks}"),
        "full" => format!("{queues} was full and rejected {tasks}"),
        "hung" => format!("{queues}: a handler on {worker} seems to hang, which affects {tasks}"),
        "vanished" => format!("{worker} is missing and still holds {tasks} in {queues}"),
        "poison" => format!("a task in {queues} may be crashing its workers"),
        "stuck" => {
            format!("{tasks} in {queues} {are} blocked by a dead dependency or a held ordering key")
        }
        "lost" => "disk corruption destroyed every copy of some values; check the disks".to_owned(),
        "webhook" => "notifications cannot be delivered".to_owned(),
        kind => format!("an incident of the kind {kind}; its description requires the role read"),
    }
}
