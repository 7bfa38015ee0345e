//! The body of a notification: JSON whose field `text` is a message for Slack.

use bytes::Bytes;
use corndogs_clock::durations;
use serde_json::{Value, json};

use super::notices::{Event, Notice};
use crate::proto::rfc3339;

/// Slack splits a message of more than 4,000 characters.
const MAX_TEXT_BYTES: usize = 3500;
const MAX_SENTENCE_CHARS: usize = 500;
const MAX_LINES: usize = 10;
/// Web frameworks commonly reject bodies from 100 kB.
const MAX_DETAIL_BYTES: usize = 90_000;
const MAX_QUEUES: usize = 10;

/// The message for one or more events. `dashboard` is a URL without a trailing slash.
pub fn for_notices(notices: &[Notice], dashboard: &str) -> Bytes {
    let lines = notices
        .iter()
        .take(MAX_LINES)
        .map(|one| format_line(one, dashboard));
    let mut lines = take_bytes(lines, MAX_TEXT_BYTES, String::len);
    if let Some(others @ [_, ..]) = notices.get(lines.len()..) {
        let resolved = others
            .iter()
            .filter(|one| one.event == Event::Resolved)
            .count();
        lines.push(format!(
            "Further incidents: {} open, {resolved} resolved <{dashboard}/|Dashboard>",
            others.len() - resolved
        ));
    }
    let details = notices.iter().map(|one| to_json(one, dashboard));
    let details = take_bytes(details, MAX_DETAIL_BYTES, |one| one.to_string().len());
    body(
        "incidents",
        &lines.join("\n"),
        &details,
        notices.len() - details.len(),
    )
}

pub fn for_test(node_id: u64, dashboard: &str) -> Bytes {
    body(
        "test",
        &format!("This is a test message from Corndogs node {node_id}. <{dashboard}/|Dashboard>"),
        &[],
        0,
    )
}

fn body(kind: &str, text: &str, incidents: &[Value], omitted: usize) -> Bytes {
    let body = json!({"kind": kind, "text": text, "unfurl_links": false, "incidents": incidents, "omitted": omitted});
    body.to_string().into()
}

fn take_bytes<T>(items: impl Iterator<Item = T>, max: usize, size: impl Fn(&T) -> usize) -> Vec<T> {
    let mut used = 0;
    items
        .take_while(|item| {
            used += size(item);
            used <= max
        })
        .collect()
}

fn link(notice: &Notice, dashboard: &str) -> String {
    format!("{dashboard}/#/?incident={}", notice.incident.id)
}

fn format_line(notice: &Notice, dashboard: &str) -> String {
    let incident = &notice.incident;
    // An outage of the webhook can delay a message by hours.
    let since = rfc3339(incident.since).replace('T', " ");
    let sentence = match &incident.causes[..] {
        [first, _, ..] if !incident.text.contains(&first.cause) => {
            format!("{}; most often “{:.80}”", incident.text, first.cause)
        }
        _ => incident.text.clone(),
    };
    let title = match notice.event {
        Event::Opened => format!("Incident since {since:.16} UTC"),
        Event::Updated => "Incident continues".to_owned(),
        Event::Resolved => format!(
            "Resolved after {}. The incident was",
            durations::approximate((incident.until - incident.since).max(0))
        ),
    };
    format!(
        "*{title}:* `{}` <{}|Dashboard>",
        escape(&sentence),
        link(notice, dashboard)
    )
}

/// Escapes text for a code span. A zero-width space interrupts the mentions and URLs that chat services find even there.
fn escape(text: &str) -> String {
    let mut safe = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            _ if at == MAX_SENTENCE_CHARS => return safe + "…",
            '&' => safe += "&amp;",
            '<' => safe += "&lt;",
            '>' => safe += "&gt;",
            '`' => safe += "'",
            '@' => safe += "@\u{200b}",
            '/' if safe.ends_with(':') => safe += "\u{200b}/",
            c if c.is_control() || c.is_whitespace() => safe.push(' '),
            c => safe.push(c),
        }
    }
    safe
}

/// Full errors are omitted, because they often quote a task's arguments.
fn to_json(notice: &Notice, dashboard: &str) -> Value {
    let incident = &notice.incident;
    let time = |ns: i64| (ns != 0).then(|| rfc3339(ns - ns % 1_000_000_000));
    json!({
        "event": match notice.event {
            Event::Opened => "opened",
            Event::Updated => "updated",
            Event::Resolved => "resolved",
        },
        "id": incident.id,
        "kind": incident.kind,
        "summary": incident.text,
        "since": time(incident.since),
        "until": time(incident.until),
        "tasks": incident.tasks,
        "dead": incident.dead,
        "queues": incident.queues.iter().take(MAX_QUEUES).collect::<Vec<_>>(),
        "subject": incident.subject,
        "causes": incident.causes.iter().map(|one| &one.cause).collect::<Vec<_>>(),
        "url": link(notice, dashboard),
    })
}
