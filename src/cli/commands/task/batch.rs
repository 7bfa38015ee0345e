//! Commands that submit, claim or complete many tasks in one call.

use std::path::PathBuf;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;

use super::claimed_task::format_completion;
use super::no_op_reasons;
use super::submit_get_claim::is_other_task;
use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::cli::flags::json_input::{read_requests, read_requests_from};
use crate::cli::flags::request_fields::ClaimFlags;
use crate::cli::flags::trace_context;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::cli::output::text_format::{format_task, join_blocks};
use crate::proto::v1alpha1::{
    CompleteTasksRequest, CompleteTasksResponse, GetNextTasksRequest, SubmitTasksRequest,
};

/// Submit a batch of tasks atomically from JSON lines
///
/// Each task is a SubmitTaskRequest as a JSON object, such as {"queue": "mail", "payload_text": "hello"}. Pass one
/// object per line, or a single array. The field payload takes a JSON object or array, or binary data in base64, and the field
/// function names the function to call. Timestamps and
/// durations have the same formats as in the options of `corndogs task submit`. A batch has at most 1000 tasks; either
/// all of them are submitted or none.
#[derive(Debug, Args)]
pub struct SubmitTasks {
    /// File with the tasks; - reads stdin. `task submit --file` means the same.
    #[arg(long, value_name = "FILE", default_value = "-")]
    file: PathBuf,
    /// Queue of the tasks that name none [default: the server's default queue].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    client: MutationFlags,
}

impl SubmitTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let mut request = SubmitTasksRequest {
            tasks: match self.file.as_os_str() == "-" {
                true => read_requests(std::io::stdin().lock())?,
                false => read_requests_from(&self.file)?,
            },
        };
        for task in request
            .tasks
            .iter_mut()
            .filter(|task| task.queue.is_empty())
        {
            task.queue.clone_from(&self.queue);
        }
        // Warn about each name only once.
        let mut names: Vec<&String> = request
            .tasks
            .iter()
            .flat_map(name_hints::submit_names)
            .collect();
        names.sort_unstable();
        names.dedup();
        name_hints::warn_if_invisible(names);
        trace_context::propagate(&mut request.tasks);
        let asked = request.tasks.clone();
        let response = self
            .client
            .mutate(request, TaskService::submit_tasks)
            .await?;
        corndogs_console::notice::print_warnings(&response.warnings);
        let answer = self
            .client
            .render(&response, |r| join_blocks(r.tasks.iter().map(format_task)))?;
        let pairs = asked.iter().zip(&response.tasks);
        let others = pairs
            .filter(|(asked, made)| is_other_task(asked, made))
            .count();
        Ok(match others {
            0 => answer,
            others => answer.with_note(&format!(
                "{others} of the requests created no task: tasks with the same unique keys and different payloads \
                 already exist"
            )),
        })
    }
}

/// Claim a batch of tasks
#[derive(Debug, Args)]
pub struct NextTasks {
    #[command(flatten)]
    claim: ClaimFlags,
    /// Maximum number of tasks to claim, from 1 to 1000.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    max_tasks: i32,
    #[command(flatten)]
    client: MutationFlags,
}

impl NextTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let (next, wait) = self.claim.into_request();
        let request = GetNextTasksRequest {
            next: Some(next.clone()),
            max_tasks: self.max_tasks,
        };
        let response = self
            .client
            .mutate_with_wait(request, wait, TaskService::get_next_tasks)
            .await?;
        let answer = self
            .client
            .render(&response, |r| join_blocks(r.tasks.iter().map(format_task)))?;
        Ok(if response.tasks.is_empty() {
            answer.with_note(&no_op_reasons::explain_empty_claim(&self.client.client, &next).await)
        } else {
            answer
        })
    }
}

/// Complete a batch of tasks from JSON lines on stdin
///
/// Each line is a CompleteTaskRequest as a JSON object, such as {"uuid": "UUID"}. Tasks are completed independently of
/// each other. The exit code is 1 if any task did not match.
#[derive(Debug, Args)]
pub struct CompleteTasks {
    #[command(flatten)]
    client: MutationFlags,
}

impl CompleteTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let mut request = CompleteTasksRequest {
            tasks: read_requests(std::io::stdin().lock())?,
        };
        trace_context::propagate(
            request
                .tasks
                .iter_mut()
                .flat_map(|task| &mut task.next_task),
        );
        let uuids: Vec<String> = request.tasks.iter().map(|task| task.uuid.clone()).collect();
        let response: CompleteTasksResponse = self
            .client
            .mutate(request, TaskService::complete_tasks)
            .await?;
        let answer = self.client.render(&response, |r| {
            let completed = r.results.iter().filter(|result| result.task.is_some());
            join_blocks(completed.map(format_completion))
        })?;
        let unmatched = response
            .results
            .iter()
            .zip(&uuids)
            .filter(|(result, _)| result.task.is_none());
        let unmatched = unmatched.map(|(result, uuid)| match result.message.as_str() {
            "" => escape_control(uuid),
            why => format!("{} ({})", escape_control(uuid), escape_control(why)),
        });
        let unmatched: Vec<String> = unmatched.collect();
        if unmatched.is_empty() {
            return Ok(answer);
        }
        let note = format!(
            "{} of {} did not match: {}",
            unmatched.len(),
            uuids.len(),
            unmatched.join(", ")
        );
        Ok(answer.with_failure(&note))
    }
}
