//! Flags that select tasks.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;

use super::request_fields::{collect_metadata, parse_key_value, parse_past_time};
use crate::cli::output::time_format::rfc3339;
use crate::proto::v1alpha1::TaskFilter;

/// The state of tasks that get no more attempts.
pub const DEAD: &str = "dead";

/// The placeholder cause for tasks without an error.
pub const NO_ERROR: &str = "(no error)";

/// Selects tasks by status.
#[derive(Debug, Default, Args)]
pub struct StatusFlag {
    /// Tasks with one of these statuses, separated by commas: scheduled, blocked, waiting, running, retrying, suspended,
    /// dead, completed, canceled or expired; or the groups live, finished and all.
    #[arg(long = "status", value_name = "STATUS", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub statuses: Vec<String>,
}

/// Selects the tasks that match all given flags.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Filters")]
pub struct FilterFlags {
    /// Tasks in this queue.
    #[arg(short, long)]
    queue: Option<String>,
    #[command(flatten)]
    status: StatusFlag,
    /// Tasks in this custom state. For `task list` and --all, a name that is not in use may also be a status.
    #[arg(long, value_name = "STATE")]
    state: Option<String>,
    /// Like --state, but the name is never a status.
    #[arg(long, value_name = "STATE", hide = true, conflicts_with = "state")]
    current_state: Option<String>,
    /// Tasks with this cause, as printed by `corndogs dead causes`, or with an error like this one.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    cause: Option<String>,
    #[command(flatten)]
    pub content: ContentFlags,
    /// Tasks last updated before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    updated_before: Option<i64>,
    /// Tasks that a worker is processing; with =false, all others.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    in_flight: Option<bool>,
    /// Tasks that are scheduled for later or are waiting for a retry; with =false, all others.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    delayed: Option<bool>,
    /// The task with this uuid; may be repeated.
    #[arg(long = "uuid", value_name = "UUID", value_delimiter = ',')]
    uuids: Vec<String>,
    /// Tasks that were claimed this many times.
    #[arg(long, value_name = "N")]
    attempt: Option<i64>,
    /// Tasks whose last error is exactly this text; an empty text selects tasks without an error message.
    #[arg(long, value_name = "TEXT")]
    last_error: Option<String>,
}

impl FilterFlags {
    /// Returns the first flag that is empty or 0, and so doesn't restrict the selection. It may come from an unset
    /// script variable.
    pub fn first_empty_flag(&self) -> Option<&'static str> {
        let texts = [
            ("--queue", &self.queue),
            ("--state", &self.state),
            ("--current-state", &self.current_state),
        ];
        let numbers = [
            ("--updated-before", self.updated_before),
            ("--attempt", self.attempt),
        ];
        let texts = texts.map(|(flag, text)| (flag, text.as_deref() == Some("")));
        let numbers = numbers.map(|(flag, number)| (flag, number == Some(0)));
        let mut all = texts.into_iter().chain(numbers);
        all.find(|(_, is_idle)| *is_idle)
            .map(|(flag, _)| flag)
            .or(self.content.first_empty_flag())
    }

    pub fn to_extra_filter(&self) -> ExtraFilter {
        let cause = self
            .cause
            .as_deref()
            .map(|cause| if cause == NO_ERROR { "" } else { cause });
        ExtraFilter {
            cause: cause.map(str::to_owned),
            ..self.content.to_extra_filter()
        }
    }

    /// Whether the state was given with `--state`, and so may be a common name such as `failed`.
    pub fn allows_state_synonym(&self) -> bool {
        self.state.is_some()
    }

    /// Builds the filter from the flags.
    pub fn into_filter(self) -> Result<TaskFilter, CommandError> {
        Ok(TaskFilter {
            queue: self.queue.unwrap_or_default(),
            current_state: self.state.or(self.current_state).unwrap_or_default(),
            updated_before: self.updated_before.unwrap_or_default(),
            is_in_flight: self.in_flight,
            is_delayed: self.delayed,
            is_archived: None,
            or_archived: false,
            uuids: self.uuids,
            statuses: self.status.statuses,
            attempt: self.attempt.unwrap_or_default(),
            last_error: self.last_error,
            ..self.content.to_filter()?
        })
    }
}

/// The filters that all commands for many tasks share.
#[derive(Debug, Default, Args)]
pub struct ContentFlags {
    /// Tasks of this stage: those that wait in this state, and those that run, have died or have finished after a claim from it.
    #[arg(long, value_name = "STATE", value_parser = NonEmptyStringValueParser::new())]
    stage: Option<String>,
    /// Tasks with this unique key. `task list` then includes finished tasks.
    #[arg(long, value_name = "KEY", value_parser = NonEmptyStringValueParser::new())]
    unique_key: Option<String>,
    /// Tasks of this function (job name or type).
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    function: Option<String>,
    /// Tasks with this metadata entry; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    metadata: Vec<(String, String)>,
    /// Tasks whose last error contains this text, ignoring case.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    error: Option<String>,
    /// Tasks with this argument, ignoring case: order=4711, customer.id=7, 'email=ann@*', or only a value; may be repeated.
    #[arg(long = "arg", value_name = "[NAME=]VALUE", value_parser = NonEmptyStringValueParser::new())]
    arguments: Vec<String>,
    /// Tasks whose payload contains this text in its first 64 KiB, with the same case. For Celery tasks, only the arguments are searched.
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    payload_contains: Option<String>,
    /// Tasks that were last claimed by this worker.
    #[arg(long, value_name = "NAME")]
    worker: Option<String>,
    /// Tasks of this run (workflow).
    #[arg(long, value_name = "NAME")]
    run: Option<String>,
    /// Tasks submitted at or after this time: a timestamp such as 2026-12-24T18:00:00Z, or a duration such as 10m (ago).
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    submitted_from: Option<i64>,
    /// Tasks submitted before this time.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    submitted_before: Option<i64>,
    /// Tasks last updated at or after this time.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    updated_from: Option<i64>,
}

impl ContentFlags {
    /// As [`FilterFlags::first_empty_flag`].
    pub fn first_empty_flag(&self) -> Option<&'static str> {
        let flags = [
            ("--worker", self.worker.as_deref() == Some("")),
            ("--run", self.run.as_deref() == Some("")),
            ("--submitted-from", self.submitted_from == Some(0)),
            ("--submitted-before", self.submitted_before == Some(0)),
            ("--updated-from", self.updated_from == Some(0)),
        ];
        flags
            .into_iter()
            .find_map(|(flag, is_empty)| is_empty.then_some(flag))
    }

    pub fn to_filter(&self) -> Result<TaskFilter, CommandError> {
        Ok(TaskFilter {
            metadata: collect_metadata(self.metadata.clone(), self.function.clone())?,
            unique_key: self.unique_key.clone().unwrap_or_default(),
            stage: self.stage.clone().unwrap_or_default(),
            worker: self.worker.clone().unwrap_or_default(),
            run: self.run.clone().unwrap_or_default(),
            submitted_from: self.submitted_from.unwrap_or_default(),
            submitted_before: self.submitted_before.unwrap_or_default(),
            updated_from: self.updated_from.unwrap_or_default(),
            ..TaskFilter::default()
        })
    }

    pub fn to_extra_filter(&self) -> ExtraFilter {
        ExtraFilter {
            error_part: self.error.as_deref().unwrap_or_default().to_lowercase(),
            payload_part: self.payload_contains.clone().unwrap_or_default(),
            arguments: self.arguments.clone(),
            ..ExtraFilter::default()
        }
    }
}

/// Conditions that a `TaskFilter` cannot express, so that the tasks must be listed.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExtraFilter {
    /// A part of the last error, in lowercase.
    pub error_part: String,
    pub payload_part: String,
    pub arguments: Vec<String>,
    pub cause: Option<String>,
}

impl ExtraFilter {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns a suffix for the result of [`describe_filter`]. It goes to the audit trail, so it quotes no payload.
    pub fn describe(&self) -> String {
        let parts = [
            ("error ", self.cause.as_deref().unwrap_or_default()),
            ("error contains ", &self.error_part),
            (
                "",
                if self.payload_part.is_empty() && self.arguments.is_empty() {
                    ""
                } else {
                    "selected by payload"
                },
            ),
        ];
        let parts = parts.iter().filter(|(_, text)| !text.is_empty());
        parts
            .map(|(label, text)| format!(", {label}{text:.MAX_ERROR_CHARS$}"))
            .collect()
    }
}

/// Selects tasks by age, for commands that have no other time filter.
#[derive(Debug, Args)]
pub struct AgeFlag {
    /// Select only tasks that were last updated before this time: a duration such as 7d (ago), or a timestamp.
    #[arg(long, alias = "updated-before", value_name = "TIME", value_parser = parse_cutoff)]
    older_than: Option<i64>,
}

impl AgeFlag {
    /// The value of a filter's `updated_before`; 0 selects all tasks.
    pub fn updated_before(&self) -> i64 {
        self.older_than.unwrap_or_default()
    }
}

fn parse_cutoff(text: &str) -> Result<i64, String> {
    match parse_past_time(text)? {
        0 => Err("must be a duration such as 7d, or a timestamp".to_owned()),
        at_ns => Ok(at_ns),
    }
}

/// The maximum length of an error in a description, because space in the audit trail is limited.
const MAX_ERROR_CHARS: usize = 150;

/// Describes a filter in the same words as the dashboard, so that the CLI and the dashboard each recognize the other's
/// operations.
pub fn describe_filter(filter: &TaskFilter, cause: &str) -> String {
    let error = match (cause, &filter.last_error) {
        ("", Some(error)) => error.as_str(),
        (cause, _) => cause,
    };
    let error: String = error.chars().take(MAX_ERROR_CHARS).collect();
    let attempt = match filter.attempt {
        0 => String::new(),
        attempt => attempt.to_string(),
    };
    let statuses = filter.statuses.join(" or ");
    let named = [
        ("queue", &filter.queue),
        ("state", &filter.current_state),
        ("stage", &filter.stage),
        ("status", &statuses),
        ("unique key", &filter.unique_key),
        ("worker", &filter.worker),
        ("run", &filter.run),
        ("attempt", &attempt),
        ("error", &error),
    ];
    let metadata = filter.metadata.iter();
    let named = named
        .into_iter()
        .chain(metadata.map(|(key, value)| (key.as_str(), value)));
    let named = named.filter(|(_, value)| !value.is_empty());
    let named = named.map(|(name, value)| format!("{name} {value}"));
    let times = [
        ("submitted from", filter.submitted_from),
        ("submitted before", filter.submitted_before),
        ("changed from", filter.updated_from),
        ("changed before", filter.updated_before),
    ];
    let times = times.into_iter().filter(|(_, at_ns)| *at_ns != 0);
    let times = times.map(|(name, at_ns)| format!("{name} {}", rfc3339(at_ns)));
    let stands = [
        (filter.is_in_flight == Some(true), "in flight"),
        (filter.is_delayed == Some(true), "delayed"),
        (filter.is_in_flight == Some(false), "not in flight"),
        (filter.is_delayed == Some(false), "not delayed"),
        (
            filter.last_error.as_deref() == Some(""),
            "without a message",
        ),
    ];
    let stands = stands.into_iter().filter(|(is_so, _)| *is_so);
    let stands = stands.map(|(_, words)| words.to_owned());
    let chosen = match filter.uuids.as_slice() {
        [] => None,
        [uuid] => Some(uuid.clone()),
        uuids => Some(format!("{} and {} others", uuids[0], uuids.len() - 1)),
    };
    let words = chosen.into_iter().chain(named).chain(times).chain(stands);
    match words.collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "all queues".to_owned(),
        words => words,
    }
}
