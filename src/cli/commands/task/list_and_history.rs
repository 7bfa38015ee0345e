//! Commands that show the history of a task, and lists of tasks.

use std::io::Write;

use clap::{Args, ValueEnum};
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};
use corndogs_console::notice::print_note;
use corndogs_console::timestamp::format_timestamp;
use serde::Serialize;

use super::lookup::TaskLookup;
use super::state_names::{self, has_due_time, is_finished, resolve_names};
use super::task_table::format_tasks;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_function;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::filter::{DEAD, ExtraFilter, FilterFlags};
use crate::cli::flags::request_fields::PageFlags;
use crate::cli::output::command_result::{CommandOutput, OutputFormat, escape_if_terminal};
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::cli::output::text_format::format_run_time;
use crate::proto::v1alpha1::{
    GetTaskHistoryRequest, GetTaskHistoryResponse, ListTasksRequest, ListTasksResponse, ListedTask,
};
use crate::store::rows::is_custom_state;

const MAX_NOTES: usize = 5;

/// Show a task's attempts, errors and other events
///
/// For the output of its handlers, use `corndogs task logs`.
#[derive(Debug, Args)]
pub struct GetTaskHistory {
    #[command(flatten)]
    task: TaskLookup,
    #[command(flatten)]
    client: ClientFlags,
}

impl GetTaskHistory {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let uuid = self.task.find(&self.client).await?;
        let response = fetch_history(&self.client, &uuid).await?;
        let answer = self.client.render(&response, format_history)?;
        Ok(if response.transitions.is_empty() {
            answer.with_failure("task not found")
        } else {
            answer
        })
    }
}

pub async fn fetch_history(
    client: &ClientFlags,
    uuid: &str,
) -> Result<GetTaskHistoryResponse, CommandError> {
    let request = GetTaskHistoryRequest { uuid: uuid.into() };
    client.read(request, TaskService::get_task_history).await
}

pub fn format_history(response: &GetTaskHistoryResponse) -> String {
    let titles = [
        "time", "kind", "from", "to", "attempt", "run_time", "worker", "operator", "error",
    ];
    let mut rows = vec![header_row(&titles)];
    let is_built_in =
        |state: &str| state.is_empty() || !is_custom_state(state) || is_finished(state);
    let mut states = response
        .transitions
        .iter()
        .flat_map(|one| [&one.from_state, &one.to_state]);
    let hides_states = states.all(|state| is_built_in(state));
    let state = |name: &str| escape_name(if hides_states { "" } else { name });
    let mut claim_time = None;
    rows.extend(response.transitions.iter().map(|one| {
        let is_still_running =
            ["updated", "canceling"].contains(&&*one.kind) && one.from_state == one.to_state;
        let began = claim_time
            .take_if(|_| !is_still_running)
            .unwrap_or(one.time);
        if one.kind == "claimed" {
            claim_time = Some(one.time);
        }
        let has_died = hides_states && one.to_state == DEAD && one.from_state != DEAD;
        vec![
            format_timestamp(one.time),
            escape_control(&one.kind) + if has_died { " (dead)" } else { "" },
            state(&one.from_state),
            state(&one.to_state),
            one.attempt.to_string(),
            format_run_time(one.time.saturating_sub(began) / 1000),
            escape_name(&one.worker),
            escape_control(&one.operator),
            escape_control(&one.error),
        ]
    }));
    remove_empty_columns(&mut rows, &["from", "to", "run_time", "operator", "error"]);
    let dropped = match response.dropped {
        0 => String::new(),
        dropped => format!("earlier transitions that are no longer retained: {dropped}\n"),
    };
    format_table(&rows) + &dropped
}

/// List tasks by queue, status, argument or error
///
/// Tasks are listed one page at a time, oldest first. Finished tasks are listed with --status completed, --unique-key
/// or --or-archived. To find a task in any status, use `corndogs task search`.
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
    /// The order of the tasks [default: due-time if only scheduled or retrying tasks are selected, else submit-time].
    #[arg(long, value_name = "ORDER")]
    sort: Option<Order>,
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

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Order {
    SubmitTime,
    /// Lists only scheduled and retrying tasks.
    DueTime,
    Uuid,
}

impl ListTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let may_translate = self.filter.allows_state_synonym();
        let extra = self.filter.to_extra_filter();
        let mut filter = self.filter.into_filter()?;
        filter.is_archived = self.archived.then_some(true);
        filter.or_archived = self.or_archived;
        resolve_names(&self.client, &mut filter, may_translate).await;
        let are_due = !filter.statuses.is_empty()
            && filter.statuses.iter().all(|status| has_due_time(status));
        let order = match self.sort {
            Some(Order::Uuid) => "uuid",
            Some(Order::DueTime) => "due_time",
            None if self.count => "uuid",
            None if are_due && !self.newest_first => "due_time",
            None | Some(Order::SubmitTime) => "submit_time",
        };
        let request = ListTasksRequest {
            order: order.to_owned(),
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
    let (mut count, mut notes) = (0, Vec::new());
    loop {
        let page = fetch_matching(client, request.clone(), extra).await?;
        count += page.tasks.len();
        add_notes(&mut notes, page.notes);
        if page.next_page_token.is_empty() {
            notes
                .iter()
                .for_each(|note| print_note(&escape_control(note)));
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
    let response = fetch_matching(client, request.clone(), extra).await?;
    let answer = client.render(&response, |r: &ListTasksResponse| {
        format_tasks(&r.tasks, request.with_payload)
    })?;
    let answer = match response.next_page_token.as_str() {
        "" if response.tasks.is_empty() => with_no_match_note(client, &request, answer).await,
        _ if client.format == OutputFormat::Json => answer,
        "" => answer,
        token => answer.with_note(&format!(
            "more tasks may match; continue with --page-token {token}, or use --all"
        )),
    };
    Ok(with_search_notes(answer, &response.notes))
}

/// Collects the notes of several pages.
pub fn add_notes(notes: &mut Vec<String>, more: Vec<String>) {
    for note in more {
        if notes.len() < MAX_NOTES && !notes.contains(&note) {
            notes.push(note);
        }
    }
}

/// Adds what the server could not search, and where else it found matches.
pub fn with_search_notes(mut answer: CommandOutput, notes: &[String]) -> CommandOutput {
    let notes = notes.iter().map(|note| escape_control(note));
    let lines = answer.note.take().into_iter().chain(notes);
    answer.note = lines.reduce(|text, line| format!("{text}\nnote: {line}"));
    answer
}

/// Lists all pages, or at most `limit` tasks, and prints each page as it arrives.
pub async fn list_all(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
    limit: Option<i32>,
) -> Result<CommandOutput, CommandError> {
    let (mut is_empty, mut notes) = (true, Vec::new());
    loop {
        let response = fetch_matching(client, request.clone(), extra).await?;
        is_empty &= response.tasks.is_empty();
        add_notes(&mut notes, response.notes);
        if !print_page(client, &response.tasks, request.with_payload)? {
            break;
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
    let answer = match is_empty {
        true => with_no_match_note(client, &request, answer).await,
        false => answer,
    };
    Ok(with_search_notes(answer, &notes))
}

/// Prints one of several pages. Returns false if a reader, such as `head`, has closed the pipe, which is not an error.
pub fn print_page(
    client: &ClientFlags,
    tasks: &[ListedTask],
    with_payload: bool,
) -> Result<bool, CommandError> {
    let text = match client.format {
        OutputFormat::Human => format_tasks(tasks, with_payload),
        OutputFormat::Json => format_json_lines(tasks)?,
    };
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(escape_if_terminal(client.format, text).as_bytes());
    match written.and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CommandError::Failed(format!(
            "cannot write the output: {error}"
        ))),
    }
}

/// Adds a note that no task matches. An empty list is not a failure, because the queue may not have received its first
/// task yet.
async fn with_no_match_note(
    client: &ClientFlags,
    request: &ListTasksRequest,
    answer: CommandOutput,
) -> CommandOutput {
    let filter = request.filter.clone().unwrap_or_default();
    let unknown = unknown_function::unknown_name_message(client, &filter).await;
    answer.with_note(unknown.as_deref().unwrap_or("no task matches"))
}

/// Fetches one page of tasks.
pub async fn fetch_task_page(
    client: &ClientFlags,
    mut request: ListTasksRequest,
) -> Result<ListTasksResponse, CommandError> {
    let filter = request.filter.clone().unwrap_or_default();
    let state = &filter.current_state;
    if filter.statuses.is_empty() && state != DEAD && state_names::parse_status(state).is_some() {
        // Without statuses, the server takes an unused state for a status, unlike in the bulk change that may follow.
        let scope = match filter.is_archived {
            Some(true) => "finished",
            None if filter.or_archived || !filter.unique_key.is_empty() => "all",
            _ => "live",
        };
        request.filter.get_or_insert_default().statuses = vec![scope.to_owned()];
    }
    client.read(request, TaskService::list_tasks).await
}

/// Fetches one page of the tasks that also match `extra`. Skips empty pages.
pub async fn fetch_matching(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
) -> Result<ListTasksResponse, CommandError> {
    let mut notes = Vec::new();
    loop {
        let mut page = fetch_filtered_page(client, request.clone(), extra).await?;
        add_notes(&mut notes, std::mem::take(&mut page.notes));
        if !page.tasks.is_empty() || page.next_page_token.is_empty() {
            return Ok(ListTasksResponse { notes, ..page });
        }
        request.page_token = page.next_page_token;
    }
}

/// Like [`fetch_matching`], but the page may be empty although more follow.
pub async fn fetch_filtered_page(
    client: &ClientFlags,
    mut request: ListTasksRequest,
    extra: &ExtraFilter,
) -> Result<ListTasksResponse, CommandError> {
    request.error_part.clone_from(&extra.error_part);
    request.payload_part.clone_from(&extra.payload_part);
    request.arguments.clone_from(&extra.arguments);
    request.cause = request.cause.take().or_else(|| extra.cause.clone());
    fetch_task_page(client, request).await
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
