//! Commands for runs (workflows): groups of related tasks.

pub mod run_list;

use std::time::Duration;

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::notice::print_note;
use corndogs_console::timestamp::{format_relative, format_timestamp};

use super::task::bulk_operation::BulkSelection;
use super::task::state_names::is_finished;
use super::task::wait_for_result::{self, MAX_POLL_WAIT, WaitFlags};
use crate::cli::connection::client::{ClientFlags, MutationFlags, TaskService};
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::confirmation::{ConfirmationFlag, confirm};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::cli::output::text_format::{format_pairs, format_section};
use crate::proto::v1alpha1::{CancelRunRequest, GetRunRequest, GetRunResponse, RunLine, RunTask};
use crate::store::rows::{DEAD, is_custom_state};
use run_list::unknown_run_message;

verbs! {
    /// List, inspect and cancel runs (workflows)
    ///
    /// A run is a named group of tasks: those that were submitted with --run, and their follow-up tasks.
    RunsCommand {
        List(run_list::ListRuns),
        Get(GetRun),
        Cancel(CancelRun),
    }
}

/// Show the progress of a run
///
/// A run is a workflow: the tasks that were submitted with the same --run, and the tasks that followed from them.
#[derive(Debug, Args)]
#[command(mut_arg("watch", |arg| arg.conflicts_with("wait")))]
pub struct GetRun {
    /// Name of the run.
    #[arg(value_name = "RUN")]
    run: String,
    #[command(flatten)]
    wait: WaitFlags,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetRun {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let (client, run) = (&self.client, &self.run);
        let ask = async |mut service: TaskService, left: Duration| {
            let wait = left.min(MAX_POLL_WAIT);
            let request =
                wait_for_result::long_poll_request(client, wait, |wait_ms| GetRunRequest {
                    run: run.clone(),
                    wait_ms,
                });
            Ok(service.get_run(request).await?.into_inner())
        };
        let mut told = String::new();
        let is_over = |response: &GetRunResponse| {
            if self.wait.wait.is_some() && response.stuck != told {
                told.clone_from(&response.stuck);
                print_note(&match told.as_str() {
                    "" => "the run is making progress again".to_owned(),
                    why => format!("the run is stuck: {}", escape_control(why)),
                });
            }
            response.is_over || !response.is_known
        };
        let limit = self.wait.wait.unwrap_or_default();
        let response = wait_for_result::poll_until(client, limit, ask, is_over).await?;
        let answer = client.render(&response, format_run)?;
        Ok(match response {
            GetRunResponse {
                is_known: false, ..
            } => answer.with_failure(&unknown_run_message(client, run).await),
            GetRunResponse { is_over: false, .. } if self.wait.wait.is_some() => {
                answer.with_failure("the run has not finished yet")
            }
            _ => answer,
        })
    }
}

fn format_run(response: &GetRunResponse) -> String {
    if !response.is_known {
        return String::new();
    }
    let stands = match (response.is_canceled, response.is_over) {
        (true, _) => "canceled".to_owned(),
        (_, true) => "finished".to_owned(),
        (_, false) if !response.stuck.is_empty() => {
            format!("stuck: {}", escape_control(&response.stuck))
        }
        (_, false) => "running".to_owned(),
    };
    let queues = response.canceled_queues.iter();
    let canceled = match response.canceled_queues.is_empty() {
        true => String::new(),
        false => format!(
            ", canceled in {}",
            queues
                .map(|queue| escape_name(queue))
                .collect::<Vec<_>>()
                .join(", ")
        ),
    };
    let mut text = format_pairs(&[
        ("state", format!("{stands}{canceled}")),
        ("submitted", response.submitted.to_string()),
        ("completed", response.completed.to_string()),
        ("canceled", response.canceled.to_string()),
        ("expired", response.expired.to_string()),
        ("first_time", format_timestamp(response.first_time)),
        ("last_time", format_timestamp(response.last_time)),
    ]);
    if !response.lines.is_empty() {
        let mut rows = vec![header_row(&["queue", "status", "state", "tasks"])];
        rows.extend(response.lines.iter().flat_map(status_rows));
        text.push_str(&format_section("live tasks", &format_rows(rows)));
    }
    if !response.waits_for.is_empty() {
        let mut rows = vec![header_row(&[
            "uuid", "queue", "status", "state", "since", "worker",
        ])];
        rows.extend(response.waits_for.iter().map(pending_task_row));
        text.push_str(&format_section("waiting for", &format_rows(rows)));
    }
    if response.slowest_way.len() > 1 {
        let mut rows = vec![header_row(&[
            "uuid", "queue", "status", "state", "duration", "worker",
        ])];
        rows.extend(response.slowest_way.iter().map(critical_path_row));
        text.push_str(&format_section("critical path", &format_rows(rows)));
    }
    text
}

fn format_rows(mut rows: Vec<Vec<String>>) -> String {
    remove_empty_columns(&mut rows, &["state"]);
    format_table(&rows)
}

fn custom_state(state: &str) -> String {
    match is_custom_state(state) && !is_finished(state) {
        true => escape_name(state),
        false => String::new(),
    }
}

fn status_rows(line: &RunLine) -> Vec<Vec<String>> {
    let others = line.live - line.in_flight - line.delayed - line.suspended;
    let counts = [
        (if line.state == DEAD { DEAD } else { "waiting" }, others),
        ("running", line.in_flight),
        ("scheduled, blocked or retrying", line.delayed),
        ("suspended", line.suspended),
    ];
    let used = counts.into_iter().filter(|(_, count)| *count > 0);
    used.map(|(status, count)| {
        vec![
            escape_name(&line.queue),
            status.to_owned(),
            custom_state(&line.state),
            count.to_string(),
        ]
    })
    .collect()
}

/// Formats a task on the run's critical path, with its duration.
fn critical_path_row(task: &RunTask) -> Vec<String> {
    let took_ms = task.ended.saturating_sub(task.since).max(0) / 1_000_000;
    vec![
        escape_control(&task.uuid),
        escape_name(&task.queue),
        match task.state.as_str() {
            _ if task.is_in_flight => "running",
            state if state == DEAD || is_finished(state) => state,
            _ if task.ended == 0 => "live",
            _ => "completed",
        }
        .to_owned(),
        custom_state(&task.state),
        match (task.ended, took_ms) {
            (0, _) => "unfinished".to_owned(),
            (_, ..10_000) => format!("{took_ms}ms"),
            _ => durations::compact(took_ms / 1000),
        },
        escape_name(&task.worker),
    ]
}

fn pending_task_row(task: &RunTask) -> Vec<String> {
    vec![
        escape_control(&task.uuid),
        escape_name(&task.queue),
        if task.is_in_flight {
            "running"
        } else {
            "waiting"
        }
        .to_owned(),
        custom_state(&task.state),
        format_relative(task.since),
        match task.is_in_flight {
            true => escape_name(&task.worker),
            false => "none".to_owned(),
        },
    ]
}

/// Cancel all tasks of a run
///
/// Tasks that are submitted to the run later are also canceled. If the server has an access file, only tasks in queues
/// that you are authorized for are canceled. At a terminal, the command shows the number of tasks and asks for confirmation.
#[derive(Debug, Args)]
pub struct CancelRun {
    /// Name of the run.
    #[arg(value_name = "RUN")]
    run: String,
    /// Stop canceling tasks that are submitted to the run from now on. Canceled tasks remain canceled.
    #[arg(long)]
    undo: bool,
    /// Archive the tasks immediately, even if their handlers handle cancellation. Running tasks that are included free
    /// their keys and limits. Implies --yes.
    #[arg(long, overrides_with = "force")]
    force: bool,
    #[command(flatten)]
    confirmation: ConfirmationFlag,
    #[command(flatten)]
    client: MutationFlags,
}

impl CancelRun {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let undo = self.undo;
        if !undo && !self.force && !self.run.is_empty() && self.confirmation.should_ask() {
            let tasks = BulkSelection::all_of_run(&self.run);
            let count = tasks.describe_count(&self.client.client).await?;
            let run = escape_name(&self.run);
            confirm(&format!("Cancel the run {run}, with {count}?"))?;
        }
        let request = CancelRunRequest {
            run: self.run,
            undo,
            force: self.force,
        };
        let response = self.client.mutate(request, TaskService::cancel_run).await?;
        let answer = self
            .client
            .render(&response, |response| match response.tasks {
                0 => String::new(),
                tasks => format_pairs(&[("tasks", tasks.to_string())]),
            })?;
        Ok(match (response.is_known, response.others_left) {
            (true, _) if undo => {
                answer.with_note("tasks submitted to the run from now on will not be canceled")
            }
            (true, false) if response.tasks == 0 => answer.with_note("the run is canceled, and has no live tasks left"),
            (true, false) => {
                answer.with_note("canceling the run's tasks; `corndogs runs get` shows the remaining ones")
            }
            (true, true) => answer.with_note(
                "canceling the run's tasks in your queues; it also has tasks in queues where you lack permission to \
                 cancel, which are not affected",
            ),
            (false, false) => answer.with_failure("run not found; it does not exist or is no longer retained"),
            (false, true) => answer.with_failure(
                "run not found in your queues; a run with this name exists in other queues, and is not affected",
            ),
        })
    }
}
