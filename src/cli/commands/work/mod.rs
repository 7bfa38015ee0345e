//! `corndogs work`: a worker whose handler is a program or an HTTP endpoint, in any language.

mod connection;
mod handler;
mod log_mode;
mod shutdown;
mod worker;

use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, value_parser};
use corndogs_client::{Summary, Worker};
use corndogs_clock::background;
use corndogs_console::CommandError;
use corndogs_console::notice::{make_output_nonblocking, print_note};

use crate::cli::connection::client::{ClientFlags, parse_deadline};
use crate::cli::flags::amounts::collect_units;
use crate::cli::flags::request_fields::parse_list_item;
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::name_hints;
use crate::config::value::parse_duration;
use crate::systemd;
pub use handler::guard::{COMMAND as GUARD, GuardProcess};
use handler::program::Program;
use handler::push_flags::PushFlags;
use handler::route::NextState;
use log_mode::LogMode;
use shutdown::{Shutdown, StopSignals};

/// Start a worker that runs a program or calls a URL for each task
///
/// The program can be written in any language. It receives the payload on stdin, and the other fields in environment
/// variables: CORNDOGS_TASK_UUID, _QUEUE, _STATE, _ATTEMPT, _FAILED_ATTEMPTS, _MAX_ATTEMPTS, _WORKER, _PRIORITY,
/// _SUBMIT_TIME, _UNIQUE_KEY, _LAST_ERROR and _METADATA (JSON). Each metadata entry also has its own variable:
/// tenant-id becomes CORNDOGS_METADATA_TENANT_ID. CORNDOGS_RUN and TRACEPARENT make tasks that the program submits part
/// of the same run and trace.
///
/// Exit code 0 completes the task. If the task keeps a result, the program's stdout is the result. With any other exit
/// code, the task is retried after its backoff, and the end of stderr becomes its last_error.
///
/// The program can write a JSON report to the file named by CORNDOGS_TASK_REPORT. {"used": {"tokens": 3120}} reports
/// the task's actual cost. On failure, {"retry_after": "30s", "pause_limits": ["openai"], "not_tried": true} has the
/// same effect as the corresponding options of `corndogs task fail`.
///
/// With --next-state, a success moves the task to that state instead of completing it. The task keeps its priority and
/// payload, and has no result yet. A report overrides the option: {"next_state": "review"} moves the task there, and
/// can include a new payload as payload_text, payload_base64, or a JSON object in payload. An empty payload keeps the
/// current one, and the state completed completes the task.
///
/// {"next_task": {"queue": "mail", "payload_text": "hi"}} submits a task atomically with the completion, as in
/// `corndogs task complete --next-task`. It cannot accompany a move.
///
/// An invalid report is logged and ignored, unless that could send the task to the wrong place: if the next state,
/// payload or next task is invalid, or the report of a worker with --next-state cannot be parsed, the task moves to the
/// dead-letter queue, and the program is not run again.
///
/// While the program runs, the worker sends heartbeats to extend the lease (visibility timeout). If the lease is lost
/// anyway, the program and its process group are terminated.
///
/// With --post, the worker sends each payload to an HTTP endpoint instead. A 2xx response completes the task, or moves
/// it to --next-state. After a 429, a 503 with Retry-After, or a failure to connect, the task is retried without using
/// an attempt. Any other response, including a redirect, fails the attempt.
///
/// Ctrl-C, SIGTERM or SIGHUP starts a graceful shutdown: the worker stops claiming tasks and waits for running
/// programs or requests. A second signal, at least a second later, terminates them and releases their tasks.
#[derive(Debug, Args)]
pub struct RunWorker {
    /// Queue to claim tasks from. Repeat the option for several queues; their order has no effect [default:
    /// the server's default queue, unless --queues or --queue-weight is given].
    #[arg(short, long)]
    queue: Vec<String>,
    /// Additional queues to claim tasks from. Repeat the option, or separate queues with commas.
    #[arg(long, value_name = "QUEUE", value_delimiter = ',', value_parser = parse_list_item)]
    queues: Vec<String>,
    /// Claim from this queue too, with a weight from 1 to 1000; other queues have the weight 1. Queues then get shares
    /// of the claims in proportion to their weights, and priorities apply only within a queue. Repeat the option for
    /// several queues.
    #[arg(long, value_name = "NAME=N", value_parser = parse_weight)]
    queue_weight: Vec<(String, i64)>,
    /// State to claim tasks from [default: the server's default state, usually submitted].
    #[arg(long, value_name = "STATE", default_value_t, hide_default_value = true)]
    current_state: String,
    /// State to move a task to when it succeeds, for the next stage of a pipeline. It cannot be dead, the state that
    /// the task was claimed from, or its working state [default: completed, which completes the task].
    #[arg(long, value_name = "STATE")]
    next_state: Option<String>,
    /// Name of the worker [default: the host name and process ID].
    #[arg(long, short_alias = 'n', aliases = ["name", "hostname"], value_name = "NAME")]
    worker: Option<String>,
    /// Concurrency: the number of programs or requests that run concurrently, one per task.
    #[arg(short, visible_short_alias = 'c', long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u16).range(1..=1000))]
    jobs: u16,
    /// Lease duration (visibility timeout). If this worker dies, other workers can claim its tasks after this time.
    /// Heartbeats extend the lease, so the program can run longer.
    #[arg(long, value_name = "DURATION", value_parser = parse_lease, default_value = "30s")]
    lease: Duration,
    /// Terminate a program or request that runs longer than this, and fail its attempt [default: no limit for a program,
    /// 10m with --post].
    #[arg(long, visible_alias = "timeout", value_name = "DURATION", value_parser = parse_deadline)]
    time_limit: Option<Duration>,
    /// Time that a program has to exit after SIGTERM, before it receives SIGKILL.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10s")]
    grace: Duration,
    /// Store the program's stderr, and its stdout unless that is the result, for `corndogs task logs` and the dashboard.
    /// Both still reach the worker's own streams, through pipes, so a program may have to flush its stdout [default: the
    /// environment variable CORNDOGS_TASK_LOGS, else off].
    #[arg(long, value_name = "MODE", value_enum, ignore_case = true)]
    logs: Option<LogMode>,
    /// Program to run, and its arguments.
    #[arg(
        value_name = "COMMAND",
        required_unless_present = "post",
        trailing_var_arg = true
    )]
    command: Vec<OsString>,
    #[command(flatten)]
    push: PushFlags,
    #[command(flatten)]
    client: ClientFlags,
}

/// Requires whole seconds, because the server measures leases in seconds.
fn parse_lease(text: &str) -> Result<Duration, String> {
    match parse_deadline(text)? {
        lease if lease.subsec_nanos() == 0 => Ok(lease),
        _ => Err("must be a whole number of seconds".to_owned()),
    }
}

fn parse_weight(text: &str) -> Result<(String, i64), &'static str> {
    let pair = text.rsplit_once('=').filter(|(name, _)| !name.is_empty());
    pair.and_then(|(name, weight)| Some((name.to_owned(), weight.parse().ok()?)))
        .ok_or("must be NAME=NUMBER, such as mail=3")
}

fn report(summary: Summary) -> CommandOutput {
    if summary.unknown > 0 {
        print_note(
            "the server is not responding; other workers can claim the tasks when their leases expire",
        );
    }
    let (completed, failed) = (summary.completed, summary.given_back + summary.dead);
    CommandOutput::from_text(String::new()).with_note(&match summary.moved {
        0 => format!("stopped: {completed} completed, {failed} failed"),
        moved => format!("stopped: {completed} completed, {moved} moved, {failed} failed"),
    })
}

impl RunWorker {
    /// Processes tasks until the worker is shut down.
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        if self.queue.iter().any(|name| name.contains(',')) {
            print_note(
                "a comma in -q is part of the queue's name; for several queues, repeat -q or use --queues a,b (for weights, use --queue-weight a=3)",
            );
        }
        let next_state = NextState::new(self.next_state.clone(), &self.current_state)?;
        let (logs, shutdown) = (self.log_mode()?, Arc::<Shutdown>::default());
        let signals = StopSignals::listen().await.map_err(|error| {
            CommandError::Failed(format!("cannot install signal handlers: {error}"))
        })?;
        make_output_nonblocking()?;
        let (name, queues) = (self.name(), self.queue_names());
        let worker = self.build_worker(&queues, shutdown.clone())?;
        let worker = worker.name(&name).task_logs(logs.into());
        let push = self.push.load(self.time_limit, next_state.clone())?;
        let queues = match queues.join(", ") {
            queues if queues.is_empty() => "the default queue".to_owned(),
            queues => queues,
        };
        print_note(&format!("{name} is waiting for tasks in {queues}"));
        systemd::notify("READY=1");
        background::spawn(systemd::feed_watchdog());

        if let Some(push) = push {
            let worker = worker.client_name(concat!("cli/", env!("CARGO_PKG_VERSION"), "+push"));
            let mut summary = worker::run(worker, push, shutdown, signals).await?;
            // Unlike a program that has exited with an error, a throttled request has not failed.
            summary.given_back -= summary.not_tried;
            return Ok(report(summary));
        }
        let program = Program::new(
            self.command,
            self.client.addresses()?.join(","),
            self.time_limit,
            self.grace,
            logs != LogMode::Off,
            next_state,
        );
        let worker = worker.client_name(concat!("cli/", env!("CARGO_PKG_VERSION")));
        worker::run(worker, program, shutdown, signals)
            .await
            .map(report)
    }

    fn log_mode(&self) -> Result<LogMode, CommandError> {
        match (self.logs, self.command.is_empty()) {
            (Some(_), true) => Err(CommandError::Usage(
                "--logs cannot be used with --post, because it captures only the output of a program".into(),
            )),
            (Some(mode), false) => Ok(mode),
            (None, true) => Ok(LogMode::Off),
            (None, false) => LogMode::from_env(),
        }
    }

    fn name(&self) -> String {
        self.worker.clone().unwrap_or_else(|| {
            let system = rustix::system::uname();
            let machine = system.nodename().to_string_lossy().into_owned();
            format!("{machine}-{}", std::process::id())
        })
    }

    fn queue_names(&self) -> Vec<String> {
        let weighted = self.queue_weight.iter().map(|(name, _)| name);
        let is_new = |name: &&String| !self.queue.contains(name) && !self.queues.contains(name);
        let names = self.queue.iter().chain(weighted.filter(is_new));
        names.chain(&self.queues).cloned().collect()
    }

    fn build_worker(
        &self,
        queues: &[String],
        shutdown: Arc<Shutdown>,
    ) -> Result<Worker, CommandError> {
        name_hints::warn_if_invisible(
            self.queue
                .iter()
                .chain([&self.current_state])
                .chain(&self.next_state)
                .chain(&self.queues),
        );
        let weights = collect_units("--queue-weight", self.queue_weight.clone())?;
        // The server rejects a weight that is out of range.
        let to_weight = |(name, weight)| (name, u32::try_from(weight).unwrap_or(u32::MAX));
        let client = connection::client(&self.client, shutdown)?;
        let mut queues = queues.iter().cloned();
        Ok(Worker::new(client, queues.next().unwrap_or_default())
            .queues(queues)
            .queue_weights(weights.into_iter().map(to_weight))
            .state(&self.current_state)
            .concurrency(self.jobs.into())
            .lease(self.lease))
    }
}
