//! Commands that show the history of a task, and lists of tasks.

use std::io::Write;

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::timestamp::format_timestamp;
use serde::Serialize;

use super::state_names::resolve_state;
use super::task_table::format_tasks;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::filter::{ExtraFilter, FilterFlags};
use crate::cli::flags::request_fields::PageFlags;
use crate::cli::flags::task_ref::TaskId;
use crate::cli::output::command_result::{CommandOutput, OutputFormat};
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::proto::v1alpha1::{
    GetTaskHistoryRequest, GetTaskHistoryResponse, ListDeadCausesRequest, ListTasksRequest,
    ListTasksResponse, TaskFilter,
};

/// How much of a payload the server searches.
const SEARCHED_PAYLOAD_BYTES: i64 = 64 << 10;

/// Show a task's state transitions, attempts and errors
#[derive(Debug, Args)]
pub struct GetTaskHistory {
    #[command(flatten)]
    task: TaskId,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetTaskHistory {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let request = GetTaskHistoryRequest {
            uuid: expand_uuid(&self.client, self.task.into_uuid()).await?,
        };
        let response = self
            .client
            .read(request, TaskService::get_task_history)
            .await?;
        let answer = self.client.render(&response, format_history)?;
        Ok(if response.transitions.is_empty() {
            answer.with_failure("task not found")
        } else {
            answer
        })
    }
}

fn format_history(response: &GetTaskHistoryResponse) -> String {
    let titles = [
        "time", "kind", "from", "to", "attempt", "worker", "operator", "error",
    ];
    let mut rows = vec![header_row(&titles)];
    rows.extend(response.transitions.iter().map(|one| {
        vec![
            format_timestamp(one.time),
            escape_control(&one.kind),
            escape_name(&one.from_state),
            escape_name(&one.to_state),
            one.attempt.to_string(),
            escape_name(&one.worker),
            escape_control(&one.operator),
            escape_control(&one.error),
        ]
    }));
    remove_empty_columns(&mut rows, &["error"]);
    let dropped = match response.dropped {
        0 => String::new(),
        dropped => format!("earlier transitions that are no longer retained: {dropped}\n"),
    };
    format_table(&rows) + &dropped
}

/// List tasks that match a filter
///
/// Tasks are listed one page at a time in UUID order, oldest first.
#[derive(Debug, Args)]
pub struct ListTasks {
    #[command(flatten)]
    filter: FilterFlags,
    /// List archived tasks instead of live tasks.
    #[arg(long, conflicts_with = "or_archived")]
    archived: bool,
    /// List both archived and live tasks.
    #[arg(long)]
    or_archived: bool,
    #[command(flatten)]
    page: PageFlags,
    /// List the most recently submitted tasks first.
    #[arg(long)]
    newest_first: bool,
    /// Include payloads.
    #[arg(long)]
    with_payload: bool,
    /// List all pages. JSON output then has one line per task.
    #[arg(long, conflicts_with = "watch")]
    all: bool,
    /// Print only the number of matching tasks. This reads all pages; `queue counts` is faster for whole queues.
    #[arg(long, conflicts_with_all = ["watch", "with_payload", "page_size", "page_token"])]
    count: bool,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let may_translate = self.filter.allows_state_synonym();
        let mut extra = self.filter.to_extra_filter();
        let mut filter = self.filter.into_filter()?;
        filter.is_archived = self.archived.then_some(true);
        filter.or_archived = self.or_archived;
        resolve_state(&self.client, &mut filter, &mut extra, may_translate).await;
        let request = ListTasksRequest {
            filter: Some(filter),
            page_size: self.page.page_size,
            page_token: self.page.page_token,
            with_payload: self.with_payload,
            newest_first: self.newest_first,
            ..ListTasksRequest::default()
        };
        if self.count {
            return count_all(&self.client, request, &extra).await;
        }
        if self.all {
            return list_all(&self.client, request, &extra, None).await;
        }
        let query = async || list_page(&self.client, request.clone(), &extra).await;
        self.watch.run(&self.client, query).await
    }
}

async fn count_all(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
) -> Result<CommandOutput, CommandError> {
    request.page_size = 1000;
    let mut count = 0;
    loop {
        let page = fetch_matching(client, request.clone(), extra).await?;
        count += page.tasks.len();
        if page.next_page_token.is_empty() {
            let json = serde_json::json!({ "count": count });
            return client.render(&json, |_| format!("{count}\n"));
        }
        request.page_token = page.next_page_token;
    }
}

/// Lists one page.
async fn list_page(
    client: &ClientFlags,
    request: ListTasksRequest,
    extra: &ExtraFilter,
) -> Result<CommandOutput, CommandError> {
    let queue = filter_queue(&request);
    let response = fetch_matching(client, request.clone(), extra).await?;
    let answer = client.render(&response, |r: &ListTasksResponse| {
        format_tasks(&r.tasks, request.with_payload)
    })?;
    Ok(match response.next_page_token.as_str() {
        "" if response.tasks.is_empty() => with_no_match_note(client, &queue, answer).await,
        _ if client.format == OutputFormat::Json => answer,
        "" => answer,
        token => answer.with_note(&format!(
            "more tasks may match; continue with --page-token {token}, or use --all"
        )),
    })
}

/// Lists all pages, or at most `limit` tasks, and prints each page as it arrives.
pub async fn list_all(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
    limit: Option<i32>,
) -> Result<CommandOutput, CommandError> {
    let queue = filter_queue(&request);
    let mut is_empty = true;
    loop {
        let response = fetch_matching(client, request.clone(), extra).await?;
        let text = match client.format {
            OutputFormat::Human => format_tasks(&response.tasks, request.with_payload),
            OutputFormat::Json => format_json_lines(&response.tasks)?,
        };
        is_empty &= response.tasks.is_empty();
        let mut stdout = std::io::stdout().lock();
        let written = stdout.write_all(text.as_bytes());
        match written.and_then(|()| stdout.flush()) {
            Ok(()) => {}
            // It is not an error if a reader, such as `head`, closes the pipe early.
            Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => break,
            Err(error) => {
                let reason = format!("cannot write the output: {error}");
                return Err(CommandError::Failed(reason));
            }
        }
        request.page_token = response.next_page_token;
        if limit.is_some() {
            // A page may be short, although more tasks follow.
            request.page_size -= i32::try_from(response.tasks.len()).unwrap_or(i32::MAX);
        }
        if request.page_token.is_empty() || (limit.is_some() && request.page_size <= 0) {
            break;
        }
    }
    let answer = CommandOutput::from_text(String::new());
    Ok(match is_empty {
        true => with_no_match_note(client, &queue, answer).await,
        false => answer,
    })
}

fn filter_queue(request: &ListTasksRequest) -> String {
    let filter = request.filter.as_ref();
    filter
        .map(|filter| filter.queue.clone())
        .unwrap_or_default()
}

/// Adds a note that no task matches. An empty list is not a failure, because the queue may not have received its first
/// task yet.
async fn with_no_match_note(
    client: &ClientFlags,
    queue: &str,
    answer: CommandOutput,
) -> CommandOutput {
    let unknown = unknown_queue::unknown_queue_message(client, queue).await;
    answer.with_note(&unknown.unwrap_or_else(|| "no task matches".to_owned()))
}

/// Fails if the server doesn't support causes. Such a server would ignore the cause in a list request, and list all
/// tasks.
pub async fn check_cause_support(
    client: &ClientFlags,
    queue: &str,
    cause: Option<&str>,
) -> Result<(), CommandError> {
    if cause.is_none_or(str::is_empty) {
        return Ok(());
    }
    let request = ListDeadCausesRequest {
        queue: queue.to_owned(),
        max_causes: 1,
        ..ListDeadCausesRequest::default()
    };
    client
        .read(request, TaskService::list_dead_causes)
        .await
        .map(drop)
}

/// Expands a prefix of at least eight digits to the uuid of the only task that has it. Returns other texts unchanged.
pub async fn expand_uuid(client: &ClientFlags, text: String) -> Result<String, CommandError> {
    let digits = text.replace('-', "").to_lowercase();
    if !(8..32).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text);
    }
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            or_archived: true,
            ..TaskFilter::default()
        }),
        uuid_prefix: digits.clone(),
        page_size: 2,
        ..ListTasksRequest::default()
    };
    let found = fetch_task_page(client, request).await?.tasks.into_iter();
    let mut found = found
        .filter_map(|listed| Some(listed.task?.uuid))
        .filter(|uuid| uuid.replace('-', "").starts_with(&digits));
    match (found.next(), found.next()) {
        (Some(uuid), None) => Ok(uuid),
        (Some(one), Some(other)) => Err(CommandError::Failed(format!(
            "several tasks have this uuid prefix, such as {one} and {other}\nhint: give more digits"
        ))),
        _ => Err(CommandError::Failed("task not found".to_owned())),
    }
}

/// Fetches one page of tasks.
pub async fn fetch_task_page(
    client: &ClientFlags,
    request: ListTasksRequest,
) -> Result<ListTasksResponse, CommandError> {
    client.read(request, TaskService::list_tasks).await
}

/// Fetches one page of the tasks that also match `extra`. Skips the pages on which `extra` leaves none.
pub async fn fetch_matching(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
) -> Result<ListTasksResponse, CommandError> {
    request.error_part.clone_from(&extra.error_part);
    request.payload_part.clone_from(&extra.payload_part);
    extra.status.clone_into(&mut request.status);
    request.cause = request.cause.take().or_else(|| extra.cause.clone());
    if request.page_token.is_empty() {
        check_cause_support(client, &filter_queue(&request), extra.cause.as_deref()).await?;
    }
    let hides_payload = !request.with_payload && !extra.payload_part.is_empty();
    if hides_payload {
        (request.with_payload, request.max_payload_bytes) = (true, SEARCHED_PAYLOAD_BYTES);
    }
    loop {
        let mut page = fetch_task_page(client, request.clone()).await?;
        page.tasks.retain(|listed| extra.matches(listed));
        if hides_payload {
            page.tasks
                .iter_mut()
                .flat_map(|listed| &mut listed.task)
                .for_each(|task| task.payload.clear());
        }
        if extra.is_empty() || !page.tasks.is_empty() || page.next_page_token.is_empty() {
            return Ok(page);
        }
        request.page_token = page.next_page_token;
    }
}

fn format_json_lines(tasks: &[impl Serialize]) -> Result<String, CommandError> {
    let mut text = String::new();
    for task in tasks {
        let line = serde_json::to_string(task).map_err(|error| {
            CommandError::Failed(format!("cannot format the response: {error}"))
        })?;
        text.push_str(&line);
        text.push('\n');
    }
    Ok(text)
}
