//! Commands that show statistics of queues and workers, and their history.

pub mod annotate;
mod pipeline;
mod window;

use clap::{Args, ValueEnum};
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name, shell_quote};
use corndogs_console::notice::print_note;
use corndogs_console::timestamp::format_relative;

use crate::cli::commands::limit::fetch_queues;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::unknown_queue;
use crate::cli::connection::watch::WatchFlag;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints::did_you_mean;
use crate::cli::output::table::{format_table, header_row, optional_count, remove_empty_columns};
use crate::cli::output::terminal::is_terminal;
use crate::cli::output::text_format::{format_pause_details, format_section};
use crate::cli::output::time_format::rfc3339;
use crate::proto::v1alpha1::*;
use crate::store::rows::is_custom_state;
use window::{TimeWindowFlags, format_window, with_completeness_note};

verbs! {
    /// Show throughput, latency and failures of queues and functions
    StatsCommand {
        Queues(ShowQueueStats),
        Pipeline(pipeline::ShowPipeline),
        Functions(ShowFunctions),
        History(ShowHistory),
        Annotate(annotate::Annotate),
    }
}

/// Show task counts and recent activity by queue
///
/// A queue that defines its own states has a row for each state. `stats pipeline` shows them as stages, in order.
#[derive(Debug, Args)]
pub struct ShowQueueStats {
    /// Show only this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    window: TimeWindowFlags,
    /// Maximum number of rows to show.
    #[arg(long = "max", value_name = "N", default_value_t = 1000)]
    max_lines: i32,
    /// Continue after the row with this queue. Use it with --after-state.
    #[arg(long, default_value_t, hide_default_value = true)]
    after_queue: String,
    /// Continue after the row with this state. Use it with --after-queue.
    #[arg(long, default_value_t, hide_default_value = true)]
    after_state: String,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ShowQueueStats {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetQueueFiguresRequest {
            queue: self.queue.clone(),
            since: self.window.since,
            until: self.window.until,
            max_lines: self.max_lines,
            after_queue: self.after_queue.clone(),
            after_state: self.after_state.clone(),
        };
        let response = self
            .client
            .read(request, TaskService::get_queue_figures)
            .await?;
        if is_terminal()
            && !self.queue.is_empty()
            && response.lines.iter().any(|line| line.is_custom_state)
        {
            print_note(&format!(
                "`corndogs stats pipeline -q {}` shows this queue's stages in order",
                shell_quote(&self.queue)
            ));
        }
        let mut queues = Vec::new();
        if response.lines.iter().any(|line| line.delayed > 0) {
            let request = GetOverviewRequest {
                queue: self.queue.clone(),
                by_name: true,
                after_queue: self.after_queue.clone(),
                max_queues: 200,
                ..GetOverviewRequest::default()
            };
            let overview = self.client.read(request, TaskService::get_overview).await;
            queues = overview.unwrap_or_default().queues;
        }
        let answer = self
            .client
            .render(&response, |response| format_queue_stats(response, &queues))?;
        Ok(match response.lines.last() {
            None => unknown_queue::fail_if_unknown(&self.client, &self.queue, answer).await,
            Some(last) if response.has_more => answer.with_note(&format!(
                "more rows are available, and the last queue may be incomplete; increase --max, or continue with --after-queue {} --after-state {}",
                shell_quote(&last.queue),
                shell_quote(&last.state)
            )),
            Some(_) => with_completeness_note(answer, false, response.is_complete),
        })
    }
}

/// Show throughput, failures and run time by function
///
/// The functions with the most attempts come first. `stats history --function NAME` shows one function over time.
#[derive(Debug, Args)]
pub struct ShowFunctions {
    /// Show only functions whose names contain this text.
    #[arg(default_value_t, hide_default_value = true)]
    search: String,
    /// Show only this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    window: TimeWindowFlags,
    /// Maximum number of rows to show, up to 1000.
    #[arg(long = "max", value_name = "N", default_value_t = 100)]
    max_functions: i32,
    /// Set if the command was spelled `stats --functions`.
    #[arg(long, hide = true)]
    functions: bool,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ShowFunctions {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetFunctionsRequest {
            queue: self.queue.clone(),
            since: self.window.since,
            until: self.window.until,
            search: self.search.clone(),
            max_functions: self.max_functions,
        };
        let response = self
            .client
            .read(request, TaskService::get_functions)
            .await?;
        let paused = self.describe_paused().await;
        let answer = self
            .client
            .render(&response, |r| format_functions(r) + &paused)?;
        Ok(if response.has_more {
            answer.with_note(
                "more functions are available; increase --max, or give a part of the name",
            )
        } else if response.functions.is_empty() && response.is_complete {
            let answer = answer.with_note("no attempt of a matching function ended in this period");
            unknown_queue::fail_if_unknown(&self.client, &self.queue, answer).await
        } else {
            with_completeness_note(answer, false, response.is_complete)
        })
    }

    /// Paused functions are listed separately, because they may have no attempts in the period.
    async fn describe_paused(&self) -> String {
        let queues = fetch_queues(&self.client, |queue| !queue.paused_functions.is_empty()).await;
        let mut lines = Vec::new();
        for settings in queues.unwrap_or_default() {
            let is_selected = self.queue.is_empty() || self.queue == settings.queue;
            let paused = settings.paused_functions.iter();
            for one in paused.filter(|one| is_selected && one.function.contains(&self.search)) {
                let (function, queue) = (escape_name(&one.function), escape_name(&settings.queue));
                let details = format_pause_details(one.paused_until, &one.reason);
                lines.push(format!("{function} in {queue}{details}"));
            }
        }
        match lines.is_empty() {
            true => String::new(),
            false => format_section("paused", &lines.join("\n")),
        }
    }
}

fn format_functions(response: &GetFunctionsResponse) -> String {
    let mut rows = vec![header_row(
        &[
            &["function", "queue"],
            &ATTEMPT_TITLES[..],
            &["median_changed", "moved"],
        ]
        .concat(),
    )];
    for one in &response.functions {
        let run_time = one.run_time.unwrap_or_default();
        let mut row = vec![escape_name(&one.function), escape_name(&one.queue)];
        row.extend(attempt_cells(
            &one.events.unwrap_or_default(),
            [run_time.p50_us, run_time.p99_us],
        ));
        let [earlier, recent] = [one.earlier_p50_us, one.recent_p50_us].map(durations::latency);
        row.push(match one.recent_p50_us {
            0 => String::new(),
            _ => format!("from {earlier} to {recent}"),
        });
        row.push(optional_count(one.events.unwrap_or_default().moved));
        rows.push(row);
    }
    remove_empty_columns(&mut rows, &["median_changed", "moved"]);
    format_window(response.window_start, response.window_end) + &format_table(&rows)
}

/// What is measured for a function.
const ATTEMPT_TITLES: [&str; 6] = [
    "completed",
    "failed",
    "timed_out",
    "dead",
    "run_time_p50",
    "run_time_p99",
];

fn attempt_cells(events: &EventCounts, run_times_us: [i64; 2]) -> Vec<String> {
    let counts = [
        events.completed,
        events.failed,
        events.timed_out,
        events.dead,
    ];
    let run_times = run_times_us.map(|us| match us {
        0 => "-".to_owned(),
        us => durations::latency(us),
    });
    counts.iter().map(i64::to_string).chain(run_times).collect()
}

/// List recently active workers and the outcomes of their tasks
#[derive(Debug, Args)]
pub struct ShowWorkers {
    /// Show only this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    #[command(flatten)]
    window: TimeWindowFlags,
    /// Maximum number of rows to show.
    #[arg(long = "max", value_name = "N", default_value_t = 1000)]
    max_workers: i32,
    /// Continue after the row with this queue. Use it with --after-worker and --after-state.
    #[arg(long, default_value_t, hide_default_value = true)]
    after_queue: String,
    /// Continue after the row with this worker. Use it with --after-queue and --after-state.
    #[arg(long, default_value_t, hide_default_value = true)]
    after_worker: String,
    /// Continue after the row with this state. Use it with --after-queue and --after-worker.
    #[arg(long, default_value_t, hide_default_value = true)]
    after_state: String,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ShowWorkers {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if is_terminal() {
            print_note(
                "these statistics include workers that have left; `corndogs worker list` shows the connected ones",
            );
        }
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = GetWorkersRequest {
            queue: self.queue.clone(),
            since: self.window.since,
            until: self.window.until,
            max_workers: self.max_workers,
            after_queue: self.after_queue.clone(),
            after_worker: self.after_worker.clone(),
            after_state: self.after_state.clone(),
        };
        let response = self.client.read(request, TaskService::get_workers).await?;
        let answer = self.client.render(&response, format_workers)?;
        let answer = with_completeness_note(answer, response.has_more, response.is_complete);
        Ok(match response.workers.is_empty() {
            true => unknown_queue::fail_if_unknown(&self.client, &self.queue, answer).await,
            false => answer,
        })
    }
}

/// Show throughput and failures per minute, hour or day
///
/// Counts the submits, claims, completions and failures in each interval. Unless a state is given, it also shows
/// the number of unfinished tasks at the end of the interval. Changes appear between the rows: deployments recorded
/// with `corndogs stats annotate`, changed settings, pauses, new and lost workers, and unreachable nodes.
#[derive(Debug, Args)]
pub struct ShowHistory {
    /// Show only this queue [default: the total of all queues].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Show only this state [default: the total of all states].
    #[arg(long, default_value_t, hide_default_value = true)]
    current_state: String,
    /// Show the attempts and run time of this function.
    #[arg(long, value_name = "NAME", conflicts_with = "current_state", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    function: Option<String>,
    #[command(flatten)]
    window: TimeWindowFlags,
    /// Length of each interval [default: the shortest that is retained for the whole window].
    #[arg(long)]
    step: Option<StepLength>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum StepLength {
    Minute,
    Hour,
    Day,
}

impl ShowHistory {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let mut functions = Vec::new();
        if self.function.is_some() {
            // For a suggestion, if the function is misspelled.
            let request = GetFunctionsRequest {
                queue: self.queue.clone(),
                ..GetFunctionsRequest::default()
            };
            functions = self
                .client
                .read(request, TaskService::get_functions)
                .await?
                .functions;
        }
        let request = GetHistoryRequest {
            function: self.function.clone().unwrap_or_default(),
            queue: self.queue.clone(),
            current_state: self.current_state,
            since: self.window.since,
            until: self.window.until,
            step_length_s: match self.step {
                None => 0,
                Some(StepLength::Minute) => 60,
                Some(StepLength::Hour) => 3600,
                Some(StepLength::Day) => 86_400,
            },
        };
        let response = self.client.read(request, TaskService::get_history).await?;
        let mut answer = match self.function {
            Some(_) => self.client.render(&response, format_function_history)?,
            None => self.client.render(&response, format_history)?,
        };
        let none = EventCounts::default();
        let mut steps = response.steps.iter();
        let is_empty = steps.all(|step| step.events.is_none_or(|events| events == none));
        if let Some(name) = self.function.filter(|_| is_empty) {
            let others = functions
                .into_iter()
                .map(|one| one.function)
                .filter(|other| *other != name);
            answer = answer.with_note(&format!(
                "no attempt of {} ended in this period{}",
                escape_name(&name),
                did_you_mean(&name, others)
            ));
        }
        let answer = with_completeness_note(answer, false, response.is_complete);
        Ok(match is_empty {
            true => unknown_queue::fail_if_unknown(&self.client, &self.queue, answer).await,
            false => answer,
        })
    }
}

/// Combines the lines of one queue, unless it defines its own states.
fn merge_built_in_states(lines: &[LineFigures]) -> Vec<LineFigures> {
    let is_measured = |lengths: &Lengths| lengths.count > 0;
    let mut waited = lines
        .iter()
        .filter_map(|line| line.waited)
        .filter(is_measured);
    let mut worked = lines
        .iter()
        .filter_map(|line| line.worked)
        .filter(is_measured);
    let oldest = lines
        .iter()
        .filter(|line| line.waiting > 0)
        .max_by_key(|line| line.oldest_age_ms);
    let tasks = |count: fn(&LineFigures) -> i64| lines.iter().map(count).sum();
    let events = |count: fn(EventCounts) -> i64| {
        lines.iter().filter_map(|line| line.events).map(count).sum()
    };
    let sum = LineFigures {
        queue: lines[0].queue.clone(),
        state: String::new(),
        live: tasks(|line| line.live),
        waiting: tasks(|line| line.waiting),
        in_flight: tasks(|line| line.in_flight),
        delayed: tasks(|line| line.delayed),
        suspended: tasks(|line| line.suspended),
        waited: waited.next(),
        worked: worked.next(),
        events: Some(EventCounts {
            submitted: events(|one| one.submitted),
            claimed: events(|one| one.claimed),
            completed: events(|one| one.completed),
            canceled: events(|one| one.canceled),
            timed_out: events(|one| one.timed_out),
            dead: events(|one| one.dead),
            failed: events(|one| one.failed),
            expired: events(|one| one.expired),
            refused: events(|one| one.refused),
            throttled: events(|one| one.throttled),
            moved: events(|one| one.moved),
        }),
        ..oldest.cloned().unwrap_or_default()
    };
    // The quantiles of several states cannot be added.
    match lines.iter().any(|line| is_custom_state(&line.state))
        || waited.chain(worked).next().is_some()
    {
        true => lines.to_vec(),
        false => vec![sum],
    }
}

/// A row's scheduled, retrying, blocked and delayed tasks. Statuses are counted by queue, not by state, so tasks whose
/// status is unknown remain "delayed".
fn delayed_cells(line: &LineFigures, queues: &[QueueOverview]) -> [String; 4] {
    let queue = queues.iter().find(|one| {
        one.queue == line.queue
            && !one.statuses.is_empty()
            && (line.state.is_empty() || one.delayed == line.delayed)
    });
    let count = |status: &str| {
        queue
            .and_then(|one| one.statuses.get(status).copied())
            .unwrap_or(0)
    };
    let unknown = if queue.is_some() { 0 } else { line.delayed };
    [
        count("scheduled"),
        count("retrying"),
        count("blocked"),
        unknown,
    ]
    .map(optional_count)
}

fn format_queue_stats(response: &GetQueueFiguresResponse, queues: &[QueueOverview]) -> String {
    let mut rows = vec![header_row(&[
        "queue",
        "state",
        "waiting",
        "running",
        "scheduled",
        "retrying",
        "blocked",
        "delayed",
        "live",
        "oldest",
        "submitted",
        "claimed",
        "completed",
        "canceled",
        "timed_out",
        "dead",
        "failed",
        "expired",
        "wait_time_p50",
        "wait_time_p99",
        "run_time_p50",
        "run_time_p99",
        "suspended",
        "throttled",
        "moved",
    ])];
    for line in response
        .lines
        .chunk_by(|a, b| a.queue == b.queue)
        .flat_map(merge_built_in_states)
    {
        let events = line.events.unwrap_or_default();
        let (waited, worked) = (
            line.waited.unwrap_or_default(),
            line.worked.unwrap_or_default(),
        );
        let oldest = match line.oldest_submit_time {
            0 => "-".to_owned(),
            _ if !line.is_oldest_exact => format!(
                "at least {}",
                durations::latency(line.oldest_age_ms.saturating_mul(1000))
            ),
            _ => durations::latency(line.oldest_age_ms.saturating_mul(1000)),
        };
        let mut row = vec![escape_name(&line.queue), escape_name(&line.state)];
        row.extend([line.waiting, line.in_flight].map(|count| count.to_string()));
        row.extend(delayed_cells(&line, queues));
        row.extend([line.live.to_string(), oldest]);
        row.extend(event_cells(&events));
        for lengths in [waited, worked] {
            row.extend(
                [lengths.p50_us, lengths.p99_us].map(|us| match lengths.count {
                    0 => "-".to_owned(),
                    _ => durations::latency(us),
                }),
            );
        }
        row.extend([line.suspended, events.throttled, events.moved].map(optional_count));
        rows.push(row);
    }
    remove_empty_columns(&mut rows, &["state", "suspended", "throttled", "moved"]);
    remove_empty_columns(&mut rows, &["scheduled", "retrying", "blocked", "delayed"]);
    format_window(response.window_start, response.window_end) + &format_table(&rows)
}

fn format_workers(response: &GetWorkersResponse) -> String {
    let mut rows = vec![header_row(&[
        "queue",
        "worker",
        "state",
        "last_seen",
        "claimed",
        "completed",
        "timed_out",
        "failed",
        "moved",
    ])];
    // The next page starts after a row's state.
    let hides_states = is_terminal()
        && !response.has_more
        && !response
            .workers
            .iter()
            .any(|one| is_custom_state(&one.state));
    for worker in &response.workers {
        let last_seen = match worker.last_seen {
            0 => "-".to_owned(),
            at_ns => format_relative(at_ns),
        };
        let mut row = vec![
            escape_name(&worker.queue),
            escape_name(&worker.worker),
            escape_name(if hides_states { "" } else { &worker.state }),
            last_seen,
        ];
        let numbers = [
            worker.claimed,
            worker.completed,
            worker.timed_out,
            worker.failed,
        ];
        row.extend(numbers.map(|count| count.to_string()));
        row.push(optional_count(worker.moved));
        rows.push(row);
    }
    remove_empty_columns(&mut rows, &["moved"]);
    if hides_states {
        remove_empty_columns(&mut rows, &["state"]);
    }
    format_window(response.window_start, response.window_end) + &format_table(&rows)
}

fn format_history(response: &GetHistoryResponse) -> String {
    let mut titles = vec![
        "submitted",
        "claimed",
        "completed",
        "canceled",
        "timed_out",
        "dead",
        "failed",
        "expired",
        "wait_time_p50",
        "run_time_p50",
        "unfinished",
    ];
    let throttled = |step: &HistoryStep| step.events.unwrap_or_default().throttled;
    let has_throttled = response.steps.iter().any(|step| throttled(step) > 0);
    titles.extend(has_throttled.then_some("throttled"));
    format_steps(response, &titles, |step| {
        let mut row = event_cells(&step.events.unwrap_or_default()).to_vec();
        row.extend([step.waited_p50_us, step.worked_p50_us].map(durations::latency));
        row.push(
            step.unfinished
                .map_or("-".into(), |tasks| tasks.to_string()),
        );
        row.extend(has_throttled.then(|| throttled(step).to_string()));
        row
    })
}

fn format_function_history(response: &GetHistoryResponse) -> String {
    let is_idle = |step: &&HistoryStep| {
        step.events.unwrap_or_default() == EventCounts::default() && step.worked_p50_us == 0
    };
    let response = GetHistoryResponse {
        steps: response.steps.iter().skip_while(is_idle).cloned().collect(),
        ..response.clone()
    };
    format_steps(&response, &ATTEMPT_TITLES, |step| {
        attempt_cells(
            &step.events.unwrap_or_default(),
            [step.worked_p50_us, step.worked_p99_us],
        )
    })
}

/// A table with a row for each step, and the annotations between them.
fn format_steps(
    response: &GetHistoryResponse,
    titles: &[&str],
    cells: impl Fn(&HistoryStep) -> Vec<String>,
) -> String {
    let moved = |step: &HistoryStep| step.events.unwrap_or_default().moved;
    let has_moves = response.steps.iter().any(|step| moved(step) > 0);
    let mut rows = vec![header_row(&[&["start"], titles].concat())];
    rows[0].extend(has_moves.then(|| "moved".to_owned()));
    let mut marks = response.marks.iter().peekable();
    for step in &response.steps {
        while let Some(mark) = marks.next_if(|mark| mark.time < step.start) {
            rows.push(annotation_row(mark));
        }
        let mut row = [vec![rfc3339(step.start)], cells(step)].concat();
        row.extend(has_moves.then(|| moved(step).to_string()));
        rows.push(row);
    }
    rows.extend(marks.map(annotation_row));
    format_table(&rows)
}

/// Formats an annotation as a row below the step in which it occurred.
fn annotation_row(mark: &Mark) -> Vec<String> {
    let second = mark
        .time
        .saturating_sub(mark.time.rem_euclid(1_000_000_000));
    let who = match mark.who.as_str() {
        "" => String::new(),
        who => format!(" ({})", escape_control(who)),
    };
    let text = format!(
        "{}: {}{who}",
        escape_control(&mark.kind),
        escape_control(&mark.text)
    );
    vec![rfc3339(second), text]
}

fn event_cells(events: &EventCounts) -> [String; 8] {
    [
        events.submitted,
        events.claimed,
        events.completed,
        events.canceled,
        events.timed_out,
        events.dead,
        events.failed,
        events.expired,
    ]
    .map(|count| count.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1alpha1::WorkerFigures;

    #[test]
    fn every_column_of_workers_has_a_value() {
        let worker = WorkerFigures {
            queue: "mail".into(),
            worker: "ada".into(),
            state: "submitted".into(),
            ..WorkerFigures::default()
        };
        let table = format_workers(&GetWorkersResponse {
            workers: vec![worker],
            ..GetWorkersResponse::default()
        });
        let mut widths = table
            .lines()
            .rev()
            .map(|line| line.split_whitespace().count());
        assert_eq!(widths.next(), widths.next(), "{table}");
    }
}
