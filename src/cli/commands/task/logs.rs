//! `corndogs task logs`: shows and follows what a task's attempts have logged.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, value_parser};
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::notice::print_note;
use corndogs_console::rpc_error::format_status;
use serde::Serialize;
use tokio::time::sleep;
use tonic::{Code, Request, Response};

use super::list_and_history::{fetch_history, format_history};
use super::lookup::TaskLookup;
use super::state_names::is_finished;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::flags::filter::DEAD;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::terminal::is_printable;
use crate::output::STDOUT;
use crate::proto::v1alpha1::{
    GetTaskHistoryResponse, GetTaskRequest, ReadTaskLogsRequest, ReadTaskLogsResponse,
    TaskLogSegment, Transition,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A worker sends its last pages about a second after the outcome.
const POLLS_AFTER_END: u32 = 2;
/// How many of the newest attempts are polled again, because an attempt's last pages may arrive after its successor's.
const POLLED_ATTEMPTS: usize = 3;

/// Show what a task's attempts have logged
///
/// Each attempt's log is shown under its outcome, oldest first. Workers store logs only on request: with `corndogs work
/// --logs`, or with the environment variable CORNDOGS_TASK_LOGS. For a task without logs, this command shows the history.
///
/// JSON output is that of `corndogs task history`, with the field `logs`. With --follow, each line is one element of it.
#[derive(Debug, Args)]
pub struct GetTaskLogs {
    #[command(flatten)]
    task: TaskLookup,
    /// Show only this attempt [default: the newest 100 attempts that have a log].
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    attempt: Option<i64>,
    /// Print new lines as they arrive, until the task is finished or dead, or until --attempt has ended.
    #[arg(short, long)]
    follow: bool,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Serialize)]
struct AttemptLog {
    attempt: i64,
    segments: Vec<TaskLogSegment>,
    end_offset: i64,
}

#[derive(Serialize)]
struct HistoryWithLogs<'a> {
    #[serde(flatten)]
    history: &'a GetTaskHistoryResponse,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    logs: &'a [AttemptLog],
}

/// The inner error is the reason why this server doesn't show logs to this caller.
type Readable<T> = Result<Result<T, String>, CommandError>;

struct Reader<'a> {
    client: &'a ClientFlags,
    uuid: String,
    attempt: Option<i64>,
    /// How far each attempt has been shown.
    offsets: BTreeMap<i64, i64>,
    /// The last heading that was shown, with its attempt.
    heading: Option<(i64, String)>,
}

impl GetTaskLogs {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let mut reader = Reader {
            client: &self.client,
            uuid: self.task.find(&self.client).await?,
            attempt: self.attempt,
            offsets: BTreeMap::new(),
            heading: None,
        };
        let mut history = fetch_history(&self.client, &reader.uuid).await?;
        if history.transitions.is_empty() {
            let output = self.client.render(&history, format_history)?;
            return Ok(output.with_failure("task not found"));
        }
        let reason = match reader.read_new().await? {
            Ok(logs) if self.follow => {
                if reader.follow(logs, &mut history).await? {
                    return Ok(CommandOutput::from_text(String::new()));
                }
                None
            }
            Ok(logs) if logs.is_empty() => None,
            Ok(logs) => {
                let (history, logs) = (&history, logs.as_slice());
                let human = logs.iter().map(|log| reader.format(log, history)).collect();
                return self
                    .client
                    .render(&HistoryWithLogs { history, logs }, |_| human);
            }
            Err(reason) if self.follow || self.attempt.is_some() => {
                return Err(CommandError::Failed(reason));
            }
            Err(reason) => Some(reason),
        };
        let note = match (reason, self.attempt) {
            (Some(reason), _) => format!("this is the task's history, because {reason}"),
            (None, Some(attempt)) => {
                let why = reader.explain_absence().await?;
                return Err(CommandError::Failed(format!(
                    "attempt {attempt} has no log: {why}"
                )));
            }
            (None, None) => {
                let why = reader.explain_absence().await?;
                format!("the server stores no logs for this task, so this is its history: {why}")
            }
        };
        Ok(self
            .client
            .render(&history, format_history)?
            .with_note(&note))
    }
}

impl Reader<'_> {
    async fn read(&self, attempt: i64, from_offset: i64) -> Readable<ReadTaskLogsResponse> {
        let request = ReadTaskLogsRequest {
            uuid: self.uuid.clone(),
            attempt,
            from_offset,
        };
        let refusals = [Code::PermissionDenied, Code::Unauthenticated];
        let call =
            async |service: &mut TaskService, request: Request<ReadTaskLogsRequest>| match service
                .read_task_logs(request)
                .await
            {
                Err(status) if refusals.contains(&status.code()) => Ok(Response::new(Err(status))),
                other => other.map(|response| response.map(Ok)),
            };
        let response = self.client.read(request, call).await?;
        Ok(response.map_err(|status| format!("logs cannot be read: {}", format_status(&status))))
    }

    async fn explain_absence(&self) -> Result<String, CommandError> {
        let response = self.read(self.attempt.unwrap_or(0), i64::MAX).await?;
        Ok(escape_control(&response.unwrap_or_default().absence))
    }

    /// Reads the text that has not been shown yet, oldest attempt first.
    async fn read_new(&self) -> Readable<Vec<AttemptLog>> {
        // With this offset, the response only lists the attempts.
        let attempts = match self.read(0, i64::MAX).await? {
            Ok(listed) => self.attempt.map_or(listed.attempts, |one| vec![one]),
            Err(reason) => return Ok(Err(reason)),
        };
        let mut logs = Vec::new();
        for (age, attempt) in attempts.into_iter().enumerate().rev() {
            let offset = self.offsets.get(&attempt).copied();
            if offset.is_none() || age < POLLED_ATTEMPTS {
                let log = self.read(attempt, offset.unwrap_or(0)).await?;
                let log = log.map_err(CommandError::Failed)?;
                logs.extend((!log.segments.is_empty()).then_some(AttemptLog {
                    attempt,
                    segments: log.segments,
                    end_offset: log.end_offset,
                }));
            }
        }
        Ok(Ok(logs))
    }

    /// Prints `logs` and all later text. Returns whether there was any.
    async fn follow(
        &mut self,
        mut logs: Vec<AttemptLog>,
        history: &mut GetTaskHistoryResponse,
    ) -> Result<bool, CommandError> {
        let (mut polls_after_end, mut is_failing) = (0, false);
        while self.print(std::mem::take(&mut logs), history)? && polls_after_end <= POLLS_AFTER_END
        {
            sleep(POLL_INTERVAL).await;
            match self.poll(history).await {
                Ok((new, has_ended)) => {
                    (logs, is_failing) = (new.map_err(CommandError::Failed)?, false);
                    polls_after_end = if has_ended { polls_after_end + 1 } else { 0 };
                }
                Err(CommandError::Failed(reason) | CommandError::Usage(reason)) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        print_note(&format!("retrying until the server responds: {reason}"));
                    }
                }
            }
        }
        Ok(!self.offsets.is_empty())
    }

    /// Refreshes the history, and returns the new text, and whether the task or the selected attempt has ended.
    async fn poll(
        &self,
        history: &mut GetTaskHistoryResponse,
    ) -> Result<(Result<Vec<AttemptLog>, String>, bool), CommandError> {
        let request = GetTaskRequest {
            uuid: self.uuid.clone(),
            ..GetTaskRequest::default()
        };
        let found = self.client.read(request, TaskService::get_task).await?;
        *history = fetch_history(self.client, &self.uuid).await?;
        let is_over = |attempt| {
            outcome(history, attempt).is_some()
                || found.task.iter().any(|task| task.attempt > attempt)
        };
        let has_ended = found.task.is_none()
            || is_finished(&found.status)
            || found.status == DEAD
            || self.attempt.is_some_and(is_over);
        Ok((self.read_new().await?, has_ended))
    }

    /// Also repeats the last heading once its attempt has an outcome. Returns false if stdout has been closed.
    fn print(
        &mut self,
        logs: Vec<AttemptLog>,
        history: &GetTaskHistoryResponse,
    ) -> Result<bool, CommandError> {
        let mut text = String::new();
        for log in logs {
            let mut human = String::new();
            if self
                .heading
                .iter()
                .any(|(attempt, _)| *attempt != log.attempt)
            {
                human += &self.update_heading(history);
            }
            human += &self.format(&log, history);
            text += &self.client.render(&log, |_| human)?.text;
        }
        if self.client.format == OutputFormat::Human {
            text += &self.update_heading(history);
        }
        Ok(STDOUT.write(text.as_bytes()).is_ok())
    }

    fn update_heading(&mut self, history: &GetTaskHistoryResponse) -> String {
        match &mut self.heading {
            Some((attempt, shown))
                if outcome(history, *attempt).is_some() && *shown != heading(history, *attempt) =>
            {
                *shown = heading(history, *attempt);
                shown.clone()
            }
            _ => String::new(),
        }
    }

    /// Formats a log, under its heading unless it continues the last one.
    fn format(&mut self, log: &AttemptLog, history: &GetTaskHistoryResponse) -> String {
        let mut text = String::new();
        self.offsets.insert(log.attempt, log.end_offset);
        if self.heading.iter().all(|(shown, _)| *shown != log.attempt) {
            text = heading(history, log.attempt);
            self.heading = Some((log.attempt, text.clone()));
        }
        for segment in &log.segments {
            if segment.omitted_bytes > 0 {
                text += &format!("[{} bytes omitted]\n", segment.omitted_bytes);
            }
            for c in segment.text.chars() {
                match is_printable(c) {
                    true => text.push(c),
                    false => text.extend(c.escape_debug()),
                }
            }
            if !segment.text.is_empty() && !text.ends_with('\n') {
                text.push('\n');
            }
        }
        text
    }
}

/// The transition that ended an attempt.
fn outcome(history: &GetTaskHistoryResponse, attempt: i64) -> Option<&Transition> {
    history.transitions.iter().find(|one| {
        let is_still_running =
            ["updated", "canceling"].contains(&&*one.kind) && one.from_state == one.to_state;
        one.attempt == attempt && one.kind != "claimed" && !is_still_running
    })
}

fn heading(history: &GetTaskHistoryResponse, attempt: i64) -> String {
    let mut transitions = history.transitions.iter();
    let claim = transitions.find(|one| one.attempt == attempt && one.kind == "claimed");
    let mut text = format!("==> attempt {attempt}");
    if let Some(claim) = claim.filter(|claim| !claim.worker.is_empty()) {
        text += &format!(" on {}", escape_name(&claim.worker));
    }
    match outcome(history, attempt) {
        Some(end) if end.error.is_empty() => text += &format!(": {}", escape_control(&end.kind)),
        Some(end) => text += &escape_control(&format!(": {}: {}", end.kind, end.error)),
        None if claim.is_some() => text += ": running",
        None => {}
    }
    text + "\n"
}
