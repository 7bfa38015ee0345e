//! The body of a notification, in the format of a chat service. It contains no errors or causes, because they can quote secrets.

use bytes::Bytes;
use corndogs_clock::durations;
use serde_json::{Value, json};
use uuid::Uuid;

use super::error_text::without_errors;
use super::notices::{Event, Notice};
use crate::config::{ClusterName, MessageFormat};
use crate::proto::rfc3339;

const MAX_SENTENCE_CHARS: usize = 500;
const MAX_LINES: usize = 10;
/// Web frameworks commonly reject bodies from 100 kB.
const MAX_DETAIL_BYTES: usize = 90_000;
const MAX_QUEUES: usize = 10;

/// The cluster that writes a message, and its settings.
#[derive(Clone, Default)]
pub struct Sender {
    pub cluster_id: Uuid,
    pub cluster_name: ClusterName,
    pub format: MessageFormat,
    /// The dashboard's URL, without a trailing slash.
    pub dashboard: String,
}

impl Sender {
    fn heading(&self) -> String {
        let label = self.cluster_name.label(self.cluster_id);
        match self.format {
            MessageFormat::Teams | MessageFormat::Ntfy => format!("Cluster {label}: "),
            _ => format!("Cluster `{label}`: "),
        }
    }
}

/// One line of a message. Only `sentence` contains users' text.
struct Line {
    title: String,
    sentence: String,
    url: String,
}

/// The message for one or more events.
pub fn for_notices(notices: &[Notice], sender: &Sender) -> Bytes {
    let (format, dashboard) = (sender.format, &*sender.dashboard);
    let rest = |others: &[Notice]| {
        let resolved = others
            .iter()
            .filter(|one| one.event == Event::Resolved)
            .count();
        Line::plain(
            format!(
                "Further incidents: {} open, {resolved} resolved",
                others.len() - resolved
            ),
            dashboard,
        )
    };
    // Discord rejects more than 2,000 characters. The others split, cut or attach a message from about 4,000 bytes.
    let max_bytes = if format == MessageFormat::Discord {
        1900
    } else {
        3800
    };
    let lines = notices
        .iter()
        .take(MAX_LINES)
        .map(|one| Line::of(one, dashboard));
    let room = max_bytes - sender.heading().len() - rest(notices).render(format).len();
    let mut lines = take_bytes(lines, room, |line| line.render(format).len() + 1);
    if let Some(others @ [_, ..]) = notices.get(lines.len()..) {
        lines.push(rest(others));
    }
    let details = notices.iter().map(|one| to_json(one, dashboard));
    let details = take_bytes(details, MAX_DETAIL_BYTES, |one| one.to_string().len());
    let omitted = notices.len() - details.len();
    body(sender, "incidents", &lines, &details, omitted)
}

pub fn for_test(node_id: u64, sender: &Sender) -> Bytes {
    let title = format!("This is a test message from Corndogs node {node_id}.");
    let line = Line::plain(title, &sender.dashboard);
    body(sender, "test", &[line], &[], 0)
}

fn body(sender: &Sender, kind: &str, lines: &[Line], incidents: &[Value], omitted: usize) -> Bytes {
    let rendered: Vec<_> = lines
        .iter()
        .map(|line| line.render(sender.format))
        .collect();
    // Each line is one event, and a phone may show only the first.
    let text = sender.heading() + &rendered.join("\n");
    let body = match sender.format {
        MessageFormat::Slack => {
            let cluster =
                json!({"id": sender.cluster_id.to_string(), "name": sender.cluster_name.0});
            json!({"kind": kind, "cluster": cluster, "text": text, "unfurl_links": false, "incidents": incidents, "omitted": omitted})
        }
        MessageFormat::GoogleChat => json!({"text": text}),
        // The flag suppresses previews of links.
        MessageFormat::Discord => {
            json!({"content": text, "allowed_mentions": {"parse": []}, "flags": 4})
        }
        MessageFormat::Ntfy => return text.into(),
        MessageFormat::Teams => adaptive_card(&sender.heading(), lines),
    };
    body.to_string().into()
}

/// Unlike a text block, a text run has no Markdown.
fn adaptive_card(heading: &str, lines: &[Line]) -> Value {
    let heading =
        json!({"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": heading}]});
    let blocks = lines.iter().map(|line| {
        let runs = json!([
            {"type": "TextRun", "text": format!("{} ", line.title), "weight": "Bolder"},
            {"type": "TextRun", "text": format!("{} ", escape(&line.sentence, MessageFormat::Teams))},
            {"type": "TextRun", "text": "Dashboard", "selectAction": {"type": "Action.OpenUrl", "url": line.url}},
        ]);
        json!({"type": "RichTextBlock", "inlines": runs})
    });
    let card = json!({
        "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
        "type": "AdaptiveCard",
        "version": "1.2",
        "body": std::iter::once(heading).chain(blocks).collect::<Vec<_>>(),
    });
    let attachment = json!({"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card});
    json!({"type": "message", "attachments": [attachment]})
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

impl Line {
    fn plain(title: String, dashboard: &str) -> Self {
        let (sentence, url) = (String::new(), format!("{dashboard}/"));
        Self {
            title,
            sentence,
            url,
        }
    }

    fn of(notice: &Notice, dashboard: &str) -> Self {
        let incident = &notice.incident;
        // An outage of the webhook can delay a message by hours.
        let since = rfc3339(incident.since).replace('T', " ");
        let mut sentence = without_errors(incident);
        if incident.cause_count > 0 || sentence != incident.text {
            sentence += "; details: corndogs overview --history";
        }
        let lasted = durations::approximate((incident.until - incident.since).max(0));
        let title = match (notice.event, notice.still_dead) {
            (Event::Opened, _) => format!("Incident since {since:.16} UTC:"),
            (Event::Updated, _) => "Incident continues:".to_owned(),
            (Event::Resolved, 0) => format!("Resolved after {lasted}. The incident was:"),
            (Event::Resolved, 1) => {
                format!("Resolved after {lasted}, but 1 task is still dead. The incident was:")
            }
            (Event::Resolved, dead) => format!(
                "Resolved after {lasted}, but {dead} tasks are still dead. The incident was:"
            ),
        };
        let url = link(notice, dashboard);
        Self {
            title,
            sentence,
            url,
        }
    }

    fn render(&self, format: MessageFormat) -> String {
        let (Self { title, url, .. }, sentence) = (self, escape(&self.sentence, format));
        match (format, sentence.is_empty()) {
            (MessageFormat::Slack | MessageFormat::GoogleChat, true) => {
                format!("{title} <{url}|Dashboard>")
            }
            // Slack and Mattermost have no common syntax for bold text.
            (MessageFormat::Slack, false) => format!("{title} `{sentence}` <{url}|Dashboard>"),
            (MessageFormat::GoogleChat, false) => {
                format!("*{title}* `{sentence}` <{url}|Dashboard>")
            }
            (MessageFormat::Discord, true) => format!("{title} [Dashboard](<{url}>)"),
            (MessageFormat::Discord, false) => {
                format!("**{title}** `{sentence}` [Dashboard](<{url}>)")
            }
            (_, true) => format!("{title} {url}"),
            (_, false) => format!("{title} {sentence} {url}"),
        }
    }
}

/// Escapes text for a code span. A zero-width space interrupts the mentions, URLs and `{{DATE()}}` that services find even there.
fn escape(text: &str, format: MessageFormat) -> String {
    let mut safe = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            // The second limit keeps a line within Discord's.
            _ if at == MAX_SENTENCE_CHARS || safe.len() > 2 * MAX_SENTENCE_CHARS => {
                return safe + "…";
            }
            '&' if format == MessageFormat::Slack => safe += "&amp;",
            '<' if format == MessageFormat::Slack => safe += "&lt;",
            '>' if format == MessageFormat::Slack => safe += "&gt;",
            '<' => safe += "‹",
            '>' => safe += "›",
            '`' => safe += "'",
            '@' => safe += "@\u{200b}",
            '/' if safe.ends_with(':') => safe += "\u{200b}/",
            '{' if safe.ends_with('{') => safe += "\u{200b}{",
            c if c.is_control() || c.is_whitespace() => safe.push(' '),
            c => safe.push(c),
        }
    }
    safe
}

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
        "summary": without_errors(incident),
        "since": time(incident.since),
        "until": time(incident.until),
        "tasks": incident.tasks,
        "dead": incident.dead,
        "still_dead": notice.still_dead,
        "queues": incident.queues.iter().take(MAX_QUEUES).collect::<Vec<_>>(),
        "subject": incident.subject,
        // Endpoints may still read this field.
        "causes": [],
        "cause_count": incident.cause_count,
        "url": link(notice, dashboard),
    })
}
