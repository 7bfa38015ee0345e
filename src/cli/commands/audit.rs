//! `corndogs audit`: shows the audit trail.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::timestamp::{format_relative, format_timestamp};

use crate::cli::connection::client::{ClientFlags, ClusterService};
use crate::cli::flags::filter::describe_filter;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::table::{format_table, header_row};
use crate::cli::output::text_format::group_digits;
use crate::clock;
use crate::proto::cluster::{AuditRecord, AuditRequest, AuditResponse};
use crate::proto::v1alpha1::TaskFilter;

/// The maximum number of records in a response.
const MAX_PAGE_SIZE: i32 = 1000;
/// How far back an identical bulk operation is still worth reporting.
const RECENT_WINDOW_NS: i64 = 3600 * 1_000_000_000;

/// Show the audit log of operator actions and denied requests
///
/// Records are listed with their outcomes, newest last. A bulk operation is a single record. For requeued tasks, the
/// record shows how many have finished, are still pending, or are dead again.
///
/// The cluster keeps the last 10,000 operations and the last 1,000 denied requests. The nodes also log them, with the
/// target "audit".
#[derive(Debug, Args)]
pub struct Audit {
    /// Maximum number of records to show.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i32).range(1..=1000))]
    limit: i32,
    /// Show only records before this timestamp, in nanoseconds since 1970, as shown by --format json.
    #[arg(
        long,
        value_name = "NANOSECONDS",
        default_value_t = 0,
        hide_default_value = true
    )]
    before: i64,
    #[command(flatten)]
    client: ClientFlags,
}

impl Audit {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = AuditRequest {
            before: self.before,
            limit: self.limit,
        };
        let answer = self.client.read(request, ClusterService::audit).await?;
        let is_empty = answer.records.is_empty();
        let shown = self.client.render(&answer, format_records)?;
        Ok(match is_empty {
            true => shown.with_note("no audit records found"),
            false => shown,
        })
    }
}

fn format_records(answer: &AuditResponse) -> String {
    if answer.records.is_empty() {
        return String::new();
    }
    let titles = header_row(&[
        "time", "caller", "address", "call", "target", "changed", "outcome",
    ]);
    let rows = answer.records.iter().rev().map(record_row);
    format_table(&[titles].into_iter().chain(rows).collect::<Vec<_>>())
}

fn record_row(record: &AuditRecord) -> Vec<String> {
    let or_dash = |text: &str| match text {
        "" => "-".to_owned(),
        text => escape_control(text),
    };
    let mut outcome = record.outcome.clone();
    if record.times > 1 {
        outcome += &format!(" ({} times)", record.times);
    }
    let why = match (record.message.as_str(), describe_requeue_outcome(record)) {
        ("", became) => became,
        (why, _) => Some(escape_control(why)),
    };
    outcome.extend(why.map(|why| format!(": {why}")));
    if !record.previous.is_empty() {
        outcome += &format!("; before: {}", escape_control(&record.previous));
    }
    vec![
        format_timestamp(record.time),
        or_dash(&record.caller),
        or_dash(&record.address),
        or_dash(&record.call),
        or_dash(&operation_description(record).unwrap_or_else(|| record.subject.clone())),
        record.changed.to_string(),
        outcome,
    ]
}

/// Extracts the caller's description of a bulk operation. The record contains the request, possibly truncated.
fn operation_description(record: &AuditRecord) -> Option<String> {
    let (_, said) = record.subject.split_once(r#""about":"#)?;
    let said = serde_json::Deserializer::from_str(said).into_iter().next();
    said?.ok()
}

/// Summarizes the outcome of requeued tasks, as in `2,000 have ended, 49 wait`. Returns `None` while it is unknown.
fn describe_requeue_outcome(record: &AuditRecord) -> Option<String> {
    let (left, dead) = (record.left?, record.dead?);
    let ended = record.changed - left - dead;
    let all = [
        (ended, "finished"),
        (left, "waiting or in flight"),
        (dead, "dead again"),
    ];
    let all = all.into_iter().filter(|(tasks, _)| *tasks > 0);
    let all = all.map(|(tasks, what)| format!("{} {what}", group_digits(tasks.unsigned_abs())));
    let all: Vec<String> = all.collect();
    (!all.is_empty()).then(|| all.join(", "))
}

/// Describes an identical operation within the last hour: who ran it, and its outcome. Returns `None` if there was
/// none, or if the caller may not read the audit trail.
pub async fn describe_recent_duplicate(
    client: &ClientFlags,
    deed: OperationKind,
    filter: &TaskFilter,
    cause: &str,
) -> Option<String> {
    let request = AuditRequest {
        before: 0,
        limit: MAX_PAGE_SIZE,
    };
    let trail = client.read(request, ClusterService::audit).await.ok()?;
    let since = clock::wall_ns().saturating_sub(RECENT_WINDOW_NS);
    let words = describe_filter(filter, cause);
    // The dashboard's description lists the queues in which the cause occurred.
    let cause = format!(", {}", describe_filter(&TaskFilter::default(), cause));
    let is_same = |about: String| {
        about == words || (about.ends_with(&cause) && about.contains(&filter.queue))
    };
    let mut records = trail.records.iter();
    let record = records.find(|record| {
        let is_done = record.call == deed.call && record.changed > 0 && record.time > since;
        is_done && operation_description(record).is_some_and(is_same)
    })?;
    let who = [&record.caller, &record.address];
    let who = who.into_iter().find(|name| !name.is_empty());
    let who = who.map_or_else(
        || "an unknown caller".to_owned(),
        |name| escape_control(name),
    );
    let became = describe_requeue_outcome(record).map(|became| format!(": {became}"));
    Some(format!(
        "{who} ran the same operation {}, and {} tasks were {}{}",
        format_relative(record.time),
        group_digits(record.changed.unsigned_abs()),
        deed.done,
        became.unwrap_or_default()
    ))
}

/// The kind of a bulk operation.
#[derive(Debug, Clone, Copy)]
pub struct OperationKind {
    /// The call's name in the audit trail.
    pub call: &'static str,
    /// The past participle that describes the affected tasks in messages.
    pub done: &'static str,
    /// Whether the operation skips tasks that no worker holds, except for dead ones.
    pub spares_waiting: bool,
}
