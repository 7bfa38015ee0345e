//! `task search`.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_console::stop_signal::StopListener;
use corndogs_console::timestamp::format_timestamp;

use super::list_and_history::{add_notes, fetch_filtered_page, print_page, with_search_notes};
use super::state_names::resolve_names;
use super::task_table::format_tasks;
use crate::cli::connection::client::ClientFlags;
use crate::cli::flags::filter::{ExtraFilter, FilterFlags};
use crate::cli::flags::request_fields::PageFlags;
use crate::cli::output::command_result::CommandOutput;
use crate::clock;
use crate::proto::v1alpha1::{ListProgress, ListTasksRequest, ListTasksResponse};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);

/// Search tasks by id, key, function, argument, metadata or error
///
/// The search covers all statuses unless you select one. It starts with the newest task, and continues until it finds
/// a match or you press Ctrl-C. The exit code is 1 if no task matches, or if the search is stopped.
#[derive(Debug, Args)]
pub struct SearchTasks {
    /// The terms that a task must all have, in any order: 4711, order=4711, '*471*' or '"a phrase"'.
    #[arg(value_name = "TERM", required = true, value_parser = NonEmptyStringValueParser::new())]
    terms: Vec<String>,
    /// Continue after the first matches. JSON output then has one line per task.
    #[arg(long)]
    all: bool,
    /// Include payloads.
    #[arg(long)]
    with_payload: bool,
    #[command(flatten)]
    page: PageFlags,
    #[command(flatten)]
    filter: FilterFlags,
    #[command(flatten)]
    client: ClientFlags,
}

impl SearchTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let may_translate = self.filter.allows_state_synonym();
        let extra = self.filter.to_extra_filter();
        let mut filter = self.filter.into_filter()?;
        resolve_names(&self.client, &mut filter, may_translate).await;
        let mut search = Search {
            request: ListTasksRequest {
                query: self.terms.join(" "),
                filter: Some(filter),
                page_size: self.page.page_size,
                page_token: self.page.page_token,
                with_payload: self.with_payload,
                ..ListTasksRequest::default()
            },
            extra,
            prints_all: self.all,
            ..Search::default()
        };

        let mut stop = StopListener::listen()?;
        let output = tokio::select! {
            output = search.run(&self.client) => output,
            () = stop.recv() => Ok(search.stopped()),
        };
        if output.is_err() && search.progress.searched_tasks > 0 {
            print_note(&format!("stopped; {}", search.describe_position()));
        }
        Ok(with_search_notes(output?, &search.notes))
    }
}

/// A search in progress.
#[derive(Default)]
struct Search {
    /// The request for the next page.
    request: ListTasksRequest,
    extra: ExtraFilter,
    prints_all: bool,
    has_found: bool,
    progress: ListProgress,
    notes: Vec<String>,
}

impl Search {
    async fn run(&mut self, client: &ClientFlags) -> Result<CommandOutput, CommandError> {
        let mut report_at = clock::monotonic();
        loop {
            let page = self.next_page(client).await?;
            if self.prints_all && !print_page(client, &page.tasks, self.request.with_payload)? {
                return Ok(CommandOutput::from_text(String::new()));
            }
            if page.next_page_token.is_empty() || (self.has_found && !self.prints_all) {
                return self.finished(client, &page);
            }
            if clock::monotonic() >= report_at {
                print_note(&format!(
                    "{}; press Ctrl-C to stop",
                    self.describe_progress()
                ));
                report_at = clock::monotonic() + PROGRESS_INTERVAL;
            }
        }
    }

    async fn next_page(&mut self, client: &ClientFlags) -> Result<ListTasksResponse, CommandError> {
        let mut page = fetch_filtered_page(client, self.request.clone(), &self.extra).await?;
        let progress = page.progress.unwrap_or_default();
        self.progress.searched_tasks += progress.searched_tasks;
        self.progress.reached_time = progress.reached_time;
        self.has_found |= !page.tasks.is_empty();
        self.request.page_token.clone_from(&page.next_page_token);
        add_notes(&mut self.notes, page.notes);
        page.notes = self.notes.clone();
        Ok(page)
    }

    fn finished(
        &self,
        client: &ClientFlags,
        page: &ListTasksResponse,
    ) -> Result<CommandOutput, CommandError> {
        let output = match self.prints_all {
            true => CommandOutput::from_text(String::new()),
            false => client.render(page, |page| {
                format_tasks(&page.tasks, self.request.with_payload)
            })?,
        };
        let position = self.describe_position();
        Ok(if !self.has_found {
            output.with_failure(&format!("no task matches; {position}"))
        } else if page.next_page_token.is_empty() {
            output
        } else {
            output.with_note(&format!("older tasks may match; {position}, or use --all"))
        })
    }

    fn stopped(&self) -> CommandOutput {
        let note = format!("stopped; {}", self.describe_position());
        CommandOutput::from_text(String::new()).with_failure(&note)
    }

    fn describe_progress(&self) -> String {
        let searched = match self.progress.searched_tasks {
            1 => "searched 1 task".to_owned(),
            tasks => format!("searched {tasks} tasks"),
        };
        match self.progress.reached_time {
            0 => searched,
            time => format!("{searched}, back to {}", format_timestamp(time)),
        }
    }

    /// The progress, and how to continue if tasks remain.
    fn describe_position(&self) -> String {
        let progress = self.describe_progress();
        match &*escape_control(&self.request.page_token) {
            "" => progress,
            token => format!("{progress}; continue with --page-token {token}"),
        }
    }
}
