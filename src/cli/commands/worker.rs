//! `corndogs worker`: the connected workers, and the tasks that they are running.

use clap::Args;
use corndogs_clock::durations;
use corndogs_console::CommandError;
use corndogs_console::escape::{escape_control, escape_name};

use super::stats::ShowWorkers;
use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::connection::watch::WatchFlag;
use crate::cli::flags::request_fields::PageFlags;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::table::{format_table, header_row, remove_empty_columns};
use crate::proto::v1alpha1::{
    ConnectedWorker, ListConnectedWorkersRequest, ListConnectedWorkersResponse, RunningTask,
};
use crate::store::rows::is_custom_state;

verbs! {
    /// Show the workers that process tasks
    ///
    /// To start a worker, use `corndogs work` or a client library.
    WorkerCommand {
        List(ListWorkers),
        Stats(ShowWorkers),
    }
}

/// List the connected workers, with their queues and running tasks
///
/// Covers all nodes, and includes idle workers. A worker that has disconnected is listed until its leases expire.
/// Abandoned handlers are still running after their attempts ended; they count as running only if they occupy a slot.
#[derive(Debug, Args)]
pub struct ListWorkers {
    /// Show only workers whose names contain this text.
    #[arg(default_value_t, hide_default_value = true)]
    search: String,
    /// Show only workers that claim from this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Include the workers that disconnected in the last 15 minutes.
    #[arg(long)]
    all: bool,
    /// Show each worker's running tasks: up to 20, longest first.
    #[arg(long)]
    tasks: bool,
    #[command(flatten)]
    page: PageFlags,
    #[command(flatten)]
    watch: WatchFlag,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListWorkers {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        self.watch
            .run(&self.client, async || self.query().await)
            .await
    }

    async fn query(&self) -> Result<CommandOutput, CommandError> {
        let request = ListConnectedWorkersRequest {
            queue: self.queue.clone(),
            search: self.search.clone(),
            with_disconnected: self.all,
            page_size: self.page.page_size,
            page_token: self.page.page_token.clone(),
        };
        let response = self
            .client
            .read(request, TaskService::list_connected_workers)
            .await?;
        let mut output = self
            .client
            .render(&response, |response| format_workers(response, self.tasks))?;
        output.note = Some(notes(&response).join("; ")).filter(|note| !note.is_empty());
        Ok(output)
    }
}

fn notes(response: &ListConnectedWorkersResponse) -> Vec<String> {
    let mut notes = Vec::new();
    if response.connected == 0 {
        notes.push("no matching worker is connected".to_owned());
    }
    notes.extend(
        response
            .missing_nodes
            .iter()
            .map(|id| format!("node {id} did not report its workers")),
    );
    if response.is_truncated {
        notes.push("there are too many workers or running tasks to include all".to_owned());
    }
    if !response.next_page_token.is_empty() {
        notes.push(format!(
            "{} workers are connected; continue with --page-token {}",
            response.connected, response.next_page_token
        ));
    }
    notes
}

fn format_workers(response: &ListConnectedWorkersResponse, with_tasks: bool) -> String {
    let (workers, now_ns) = (&response.workers, response.read_at);
    if workers.is_empty() {
        return String::new();
    }
    let mut rows = vec![header_row(&[
        "worker",
        "status",
        "queues",
        "running",
        "abandoned",
        "longest",
        "client",
        "address",
        "stages",
    ])];
    rows.extend(workers.iter().map(|worker| worker_row(worker, now_ns)));
    remove_empty_columns(
        &mut rows,
        &["abandoned", "longest", "client", "address", "stages"],
    );
    let mut tasks = vec![header_row(&[
        "uuid",
        "worker",
        "queue",
        "function",
        "attempt",
        "running_for",
    ])];
    for worker in workers.iter().filter(|_| with_tasks) {
        tasks.extend(worker.tasks.iter().map(|task| {
            let names = [&worker.name, &task.queue, &task.function].map(|name| escape_name(name));
            [escape_control(&task.uuid)]
                .into_iter()
                .chain(names)
                .chain([task.attempt.to_string(), format_run_time(task, now_ns)])
                .collect()
        }));
    }
    remove_empty_columns(&mut tasks, &["uuid"]);
    match tasks.len() {
        1 => format_table(&rows),
        _ => format_table(&rows) + "\n" + &format_table(&tasks),
    }
}

fn worker_row(worker: &ConnectedWorker, now_ns: i64) -> Vec<String> {
    let queues: Vec<_> = worker
        .queues
        .iter()
        .map(|queue| escape_name(queue))
        .collect();
    vec![
        if worker.name.is_empty() {
            "(unnamed)".to_owned()
        } else {
            escape_name(&worker.name)
        },
        match worker.status.as_str() {
            "disconnected" => format!("disconnected {} ago", elapsed(worker.last_seen, now_ns)),
            "connected" if worker.is_polling => "polling".to_owned(),
            "connected" => format!("connected for {}", elapsed(worker.since, now_ns)),
            status => escape_control(status),
        },
        queues.join(","),
        match worker.slots {
            0 => worker.running.to_string(),
            slots => format!("{}/{slots}", worker.running + worker.abandoned_slots),
        },
        match worker.abandoned {
            0 => String::new(),
            count => count.to_string(),
        },
        worker
            .tasks
            .first()
            .map(|task| format_run_time(task, now_ns))
            .unwrap_or_default(),
        escape_control(&worker.client),
        escape_control(&worker.address),
        format_stages(&worker.states),
    ]
}

/// Empty if a worker claims only from the default state.
fn format_stages(states: &[String]) -> String {
    let has_custom = states.iter().any(|state| is_custom_state(state));
    let shown = states.iter().filter(|_| has_custom);
    let shown: Vec<_> = shown.map(|state| escape_name(state)).collect();
    shown.join(",")
}

fn format_run_time(task: &RunningTask, now_ns: i64) -> String {
    let running = elapsed(task.claim_time, now_ns);
    match task.is_overdue {
        true => format!(
            "{running} (usually {})",
            durations::approximate(task.usual_us.saturating_mul(1000))
        ),
        false => running,
    }
}

fn elapsed(since_ns: i64, now_ns: i64) -> String {
    durations::approximate(now_ns.saturating_sub(since_ns).max(0))
}
