//! Annotations: changes that may explain later events. People and deployments write some explicitly; others are derived
//! automatically from settings changes, pauses and new workers. Annotations with an author are stored as audit records.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::{formatting, validate};
use crate::api::request::audit::NO_CHANGED_SETTINGS;
use crate::api::request::authorization::{MONITOR, OPERATE};
use crate::api::request::backend::Backend;
use crate::api::request::origin::CallOrigin;
use crate::proto::cluster::{MarkRequest, MarkResponse};
use crate::proto::durable::AuditRecord;
use crate::proto::peer::Outage;
use crate::proto::v1alpha1::{GetHistoryResponse, Mark};
use crate::queue::admin::audit;
use crate::store::rows::Name;
use crate::store::stats::{Event, Resolution, SubjectKind, Window};
use crate::store::{StoreError, View};

/// The maximum length of the text, in bytes.
const MAX_TEXT_BYTES: usize = 200;
/// The maximum number of annotations in a response. The most recent are kept.
const MAX_ANNOTATIONS: usize = 200;
/// A worker counts as new if it had no activity for this long.
const DAY_NS: i64 = 24 * 3_600_000_000_000;

/// Validates an annotation. It is stored as the call's audit record.
///
/// # Errors
/// If the text is empty or too long.
pub async fn put(
    _: &Backend,
    request: MarkRequest,
    _: CallOrigin,
) -> Result<(MarkResponse, i64), Status> {
    let text = request.text.trim();
    if text.is_empty() || text.len() > MAX_TEXT_BYTES {
        let why = format!("must describe the change in 1 to {MAX_TEXT_BYTES} bytes");
        return Ok(validate::invalid("text", why)?);
    }
    Ok((MarkResponse {}, 1))
}

/// Lists the annotations in a window that the caller may read, for one queue or all queues.
///
/// # Errors
/// If the view cannot be read.
pub fn list_in_window(
    view: &dyn View,
    window: Window,
    queue: Option<&str>,
    caller: &Caller,
) -> Result<Vec<Mark>, StoreError> {
    let names_people = caller.has_role(OPERATE, RoleScope::AllQueues);
    let mut marks = Vec::new();
    for (time, record) in audit::operations_between(view, window.begin_ns(), window.end_ns())? {
        let Some((kind, of, text)) = describe_record(&record) else {
            continue;
        };
        let affected = if of.is_some() {
            of.as_slice()
        } else {
            &record.queues
        };
        let may_read = match &*record.call {
            "Mark" => true,
            "SetQueue" | "SetLimit" | "PauseLimit" if !affected.is_empty() => affected
                .iter()
                .all(|queue| caller.has_role(MONITOR, RoleScope::Queue(queue))),
            _ => caller.has_role(MONITOR, RoleScope::AllQueues),
        };
        let is_ours = may_read
            && (affected.is_empty()
                || queue.is_none_or(|queue| affected.iter().any(|name| name == queue)));
        if is_ours {
            let who = match &*record.caller {
                "" => record.address,
                _ => record.caller,
            };
            marks.push(Mark {
                time,
                kind: kind.to_owned(),
                text,
                who: if names_people { who } else { String::new() },
            });
        }
    }
    marks.extend(new_worker_annotations(view, window, queue, caller));
    marks.extend(lost_worker_annotations(view, window, queue, caller));
    keep_newest(&mut marks);
    for mark in &mut marks {
        mark.text = formatting::escape_bidi(&mark.text);
    }
    Ok(marks)
}

fn keep_newest(marks: &mut Vec<Mark>) {
    marks.sort_by_key(|mark| mark.time);
    marks.drain(..marks.len().saturating_sub(MAX_ANNOTATIONS));
}

/// Annotates the starts and ends of the nodes' outages.
pub fn add_outages(history: &mut GetHistoryResponse, outages: &[Outage]) {
    let (Some(first), Some(last)) = (history.steps.first(), history.steps.last()) else {
        return;
    };
    let window = first.start.max(1)
        ..last
            .start
            .saturating_add(history.step_length_s * 1_000_000_000);
    for outage in outages {
        for (time, event) in [
            (outage.since_ns, "became unreachable"),
            (outage.until_ns, "is reachable again"),
        ] {
            history.marks.extend(window.contains(&time).then(|| Mark {
                time,
                kind: "node".to_owned(),
                text: format!("node {} {event}", outage.node_id),
                who: String::new(),
            }));
        }
    }
    keep_newest(&mut history.marks);
}

/// Annotates the workers whose leases expired, and that did nothing afterwards.
fn lost_worker_annotations(
    view: &dyn View,
    window: Window,
    queue: Option<&str>,
    caller: &Caller,
) -> Vec<Mark> {
    let window = view.stats().window(
        window.begin_ns(),
        window.end_ns(),
        view.header().now.wall_ns,
        None,
    );
    let mut workers: BTreeMap<&str, (i64, Option<i64>)> = BTreeMap::new();
    for (slot, subject, cell) in view.stats().rows_in(window) {
        if subject.kind == SubjectKind::Worker
            && queue.is_none_or(|queue| *subject.queue == *queue)
            && caller.has_role(MONITOR, RoleScope::Queue(&subject.queue))
        {
            let (seen_ns, expired) = workers.entry(&subject.worker).or_default();
            *seen_ns = cell.last_seen_ns().max(*seen_ns);
            if cell.count(Event::TimedOut) > 0 {
                *expired = Some(slot.begin_ns());
            }
        }
    }
    let mut lost: BTreeMap<i64, Vec<&str>> = BTreeMap::new();
    for (worker, (seen_ns, expired)) in workers {
        if let Some(at_ns) =
            expired.filter(|at_ns| seen_ns - at_ns < window.resolution().length_ns())
        {
            lost.entry(at_ns).or_default().push(worker);
        }
    }
    let marks = lost.into_iter().map(|(time, workers)| Mark {
        time,
        kind: "lost".to_owned(),
        text: format!(
            "leases of {} expired",
            formatting::format_list(workers.into_iter(), "worker")
        ),
        who: String::new(),
    });
    marks.collect()
}

/// Returns the kind, optional queue and text of a record's annotation; `None` if the record is neither an annotation
/// nor a configuration change.
fn describe_record(record: &AuditRecord) -> Option<(&'static str, Option<String>, String)> {
    if record.code != 0 || record.changed == 0 || record.previous == NO_CHANGED_SETTINGS {
        return None;
    }
    let subject = &record.subject;
    let request = || serde_json::from_str::<Value>(subject).unwrap_or_default();
    let previous = serde_json::from_str::<Value>(&record.previous).unwrap_or_default();
    let named = |request: &Value, field: &str| request.get(field)?.as_str().map(str::to_owned);
    Some(match &*record.call {
        "Mark" => ("mark", None, subject.clone()),
        "SetQueue" => {
            let request = request();
            let queue = named(&request, "queue")?;
            let partial = ["function", "state"].into_iter().find_map(|kind| {
                let pause = request.get(format!("pause_{kind}"))?;
                Some((pause, format!("{kind} {} ", named(pause, kind)?)))
            });
            let (pause, part) = partial.unwrap_or((&request, String::new()));
            let (kind, what) = match pause["paused"].as_bool() {
                Some(true) => ("pause", format!("{part}paused")),
                Some(false) => ("pause", format!("{part}resumed")),
                None => ("settings", format_queue_settings(&request, &previous)),
            };
            let text = format!("{queue}: {what}");
            (kind, Some(queue), text)
        }
        "SetLimit" => {
            let request = request();
            let limit = request.get("limit").unwrap_or(&request);
            let name = named(limit, "name").or_else(|| named(&request, "name"))?;
            let what = match request.get("remove").and_then(Value::as_bool) {
                Some(true) => "removed".to_owned(),
                _ => format_fields(limit, &previous, &["name"]),
            };
            ("settings", None, format!("limit {name}: {what}"))
        }
        "PauseLimit" => {
            let request = request();
            let name = named(&request, "name")?;
            let what = match request.get("pause_for") {
                Some(_) => "paused",
                None => "resumed",
            };
            ("pause", None, format!("limit {name}: {what}"))
        }
        "PutSchedule" if previous.is_object() => (
            "settings",
            None,
            format!("schedule {subject} (before: {})", format_value(&previous)),
        ),
        "PutSchedule" => ("settings", None, format!("schedule {subject}")),
        "DeleteSchedule" => ("settings", None, format!("schedule {subject}: deleted")),
        _ => return None,
    })
}

fn format_queue_settings(request: &Value, previous: &Value) -> String {
    let own = format_fields(request, previous, &["queue", "stage"]);
    let Some(stage) = request.get("stage") else {
        return own;
    };
    let name = format_value(&stage["stage"]);
    let fields = format_fields(stage, &previous["stage"], &["stage"]);
    let separator = if own.is_empty() { "" } else { "; " };
    format!("{own}{separator}stage {name}: {fields}")
}

/// Formats a request's fields, except those in `but`, with the previous values of those that have changed.
fn format_fields(request: &Value, previous: &Value, but: &[&str]) -> String {
    let fields = request.as_object().into_iter().flatten();
    let fields = fields.filter(|(field, _)| !but.contains(&&***field));
    let told = fields.map(|(field, value)| {
        let (name, new) = (field.replace('_', " "), format_value(value));
        match previous.get(field).map(format_value) {
            Some(old) if old.is_empty() => format!("{name} none → {new}"),
            Some(old) if old != new => format!("{name} {old} → {new}"),
            _ => format!("{name} {new}"),
        }
    });
    told.collect::<Vec<_>>().join(", ")
}

fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => values
            .iter()
            .map(format_value)
            .collect::<Vec<_>>()
            .join(" and "),
        Value::Object(_) => format_fields(value, &Value::Null, &[]),
        Value::Null => String::new(),
        value => value.to_string(),
    }
}

/// Annotates workers that first appeared in the window, on queues that already had workers. A new version usually
/// brings new worker names.
fn new_worker_annotations(
    view: &dyn View,
    window: Window,
    queue: Option<&str>,
    caller: &Caller,
) -> Vec<Mark> {
    let figures = view.stats();
    let now_ns = view.header().now.wall_ns;
    // Choose the resolution again, because the totals over all queues have no per-worker rows.
    let window = figures.window(window.begin_ns(), window.end_ns(), now_ns, None);
    let workers = |window: Window| {
        figures.rows_in(window).filter(|(_, subject, _)| {
            subject.kind == SubjectKind::Worker
                && !subject.worker.is_empty()
                && queue.is_none_or(|queue| *subject.queue == *queue)
                && caller.has_role(MONITOR, RoleScope::Queue(&subject.queue))
        })
    };
    let mut first: BTreeMap<(&Name, &Name), i64> = BTreeMap::new();
    let mut queues: BTreeMap<&Name, i64> = BTreeMap::new();
    for (slot, subject, cell) in workers(window) {
        let at_ns = cell.first_seen_ns().unwrap_or(slot.begin_ns());
        let worker = first.entry((&subject.worker, &subject.queue));
        for begin_ns in [
            worker.or_insert(at_ns),
            queues.entry(&subject.queue).or_insert(at_ns),
        ] {
            *begin_ns = at_ns.min(*begin_ns);
        }
    }
    let begin_ns = window.begin_ns();
    let before = figures.window(
        begin_ns.saturating_sub(DAY_NS),
        begin_ns,
        now_ns,
        Some(Resolution::Hour),
    );
    let before = workers(before).filter(|(slot, ..)| slot.end_ns() <= begin_ns);
    let before: Vec<_> = before.map(|(_, subject, _)| subject).collect();
    let known: BTreeSet<&Name> = before.iter().map(|subject| &subject.worker).collect();
    let worked_on: BTreeSet<&Name> = before.iter().map(|subject| &subject.queue).collect();
    let mut together: BTreeMap<i64, (i64, BTreeSet<&str>)> = BTreeMap::new();
    for ((worker, queue), seen_ns) in first {
        let at_ns = window.resolution().slot_of(seen_ns).begin_ns();
        let began_ns = queues.get(queue).copied().unwrap_or(at_ns);
        let had_others = worked_on.contains(queue) || began_ns < at_ns;
        // A worker that was active in the first slot may have started before the window.
        if at_ns > begin_ns && had_others && !known.contains(worker) {
            let (time, workers) = together.entry(at_ns).or_insert((seen_ns, BTreeSet::new()));
            *time = seen_ns.min(*time);
            workers.insert(worker);
        }
    }
    let marks = together.into_values().map(|(time, workers)| Mark {
        time,
        kind: "worker".to_owned(),
        text: match workers.len() {
            1 => format!(
                "new worker {}",
                formatting::format_list(workers.into_iter(), "")
            ),
            _ => format!(
                "new workers {}",
                formatting::format_list(workers.into_iter(), "worker")
            ),
        },
        who: String::new(),
    });
    marks.collect()
}
