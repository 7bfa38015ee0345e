//! The handler that starts a program for each task, in a process group of its own.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use corndogs_client::{Completion, Failure, Job, Outcome, Task, TaskLogWriter, task_log_writer};
use corndogs_clock::background;
use corndogs_console::CommandError;
use corndogs_server::api::convert::parse_costs;
use corndogs_server::api::convert::results::MAX_RESULT_BYTES;
use futures::future::OptionFuture;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group, test_kill_process_group};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::guard::GuardHandle;
use super::lines::timestamp;
use super::orphans::{HandlerPids, RunningHandler};
use super::report::{self, ReportDir, ReportFile};
use super::route::{NextState, Route};
use super::{Handler, interrupted, log, overrun_message, stderr, streams};
use crate::cli::connection::address::ADDRESS_ENV_VAR;
use crate::cli::flags::trace_context;
use crate::cli::output::time_format::rfc3339;
use crate::clock;
use crate::output::STDOUT;
use crate::proto::v1alpha1::FailTaskRequest;

/// How long to wait for EOF on stderr after the program has exited, because another process may keep it open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How often to check whether a process group has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The program that is run for each task.
pub struct Program {
    words: Vec<OsString>,
    /// The address of the worker's server, so that the handler's own `corndogs` commands reach it.
    address: String,
    time_limit: Option<Duration>,
    grace: Duration,
    started: HandlerPids,
    guarded: Arc<GuardHandle>,
    reports: ReportDir,
    stores_logs: bool,
    next_state: NextState,
}

/// A running program.
struct Process {
    child: Child,
    /// The process id of the program, which leads its group.
    group: Option<Pid>,
    _place: Option<RunningHandler>,
    guarded: Arc<GuardHandle>,
    /// The tail of the program's stderr.
    said: Arc<Mutex<Vec<u8>>>,
    listener: JoinHandle<()>,
    /// Collects the program's stdout, if it is to be the task's result.
    printed: Option<JoinHandle<Vec<u8>>>,
    report: ReportFile,
    log: Option<TaskLogWriter>,
}

impl Handler for Program {
    async fn run(&self, job: &Job) -> Result<Outcome, CommandError> {
        let task = job.task();
        self.next_state.check_task(task)?;
        let mut process = self.spawn(task).map_err(|error| self.spawn_error(&error))?;
        let mut stack_trace = None;
        let (cause, stderr) = tokio::select! {
            biased;
            ended = process.wait() => match ended {
                Ok(status) if status.success() => return Ok(process.success(job, &self.next_state).await),
                // A killed program has not written its own error.
                Ok(status) if status.code().is_none() => {
                    let cause = status.to_string();
                    let message = stderr::cause_with_tail(&cause, &process.said.lock());
                    (cause, message)
                }
                Ok(status) => (status.to_string(), stderr::failure_message(&process.said.lock())),
                Err(error) => (error.to_string(), String::new()),
            },
            Some(()) = OptionFuture::from(self.time_limit.map(sleep)) => {
                process.terminate(self.grace).await;
                process.drain_stderr().await;
                let limit = self.time_limit.unwrap_or_default();
                let cause = format!("the program exceeded its time limit of {limit:?}");
                let message = stderr::cause_with_tail(&cause, &process.said.lock());
                (cause, message)
            }
            limit = interrupted(job) => if let Some(limit) = limit {
                process.terminate(self.grace).await;
                process.drain_stderr().await;
                // The server has stored its own message, and adds only these details.
                stack_trace = Some(stderr::failure_message(&process.said.lock()));
                (overrun_message(limit), String::new())
            } else {
                // A worker that was paused can notice the end of the lease before that of the program.
                if let Ok(Some(_)) = process.child.try_wait() && process.wait().await.is_ok_and(|status| status.success()) {
                    return Ok(process.success(job, &self.next_state).await);
                }
                process.terminate(self.grace).await;
                report_usage(job, process.read_report(task).used);
                return Ok(Outcome::Release { has_begun: true });
            }
        };

        let failed = format!("attempt {} failed: {cause}", task.attempt);
        log(task, &failed);
        if let Some(log) = &process.log {
            log.append(&format!(
                "{}corndogs: {failed}\n",
                timestamp(clock::wall_ns())
            ));
        }
        let message = if stderr.is_empty() { cause } else { stderr };
        let failure = failure(message, process.read_report(task));
        Ok(Outcome::Failed(match stack_trace {
            Some(stack_trace) => failure.details("time limit", stack_trace),
            None => failure,
        }))
    }

    async fn maintain(&self) -> Infallible {
        self.started.reap_orphans().await
    }
}

impl Program {
    pub fn new(
        words: Vec<OsString>,
        address: String,
        time_limit: Option<Duration>,
        grace: Duration,
        stores_logs: bool,
        next_state: NextState,
    ) -> Self {
        Self {
            words,
            address,
            time_limit,
            grace,
            started: HandlerPids::default(),
            guarded: Arc::default(),
            reports: ReportDir::new(),
            stores_logs,
            next_state,
        }
    }

    fn spawn_error(&self, error: &io::Error) -> CommandError {
        let name = self.words.first().map(|name| name.to_string_lossy());
        let name = name.unwrap_or_default();
        let hint = match &*name {
            name if std::path::Path::new(name).is_file() => {
                "; the interpreter in its shebang line does not exist, possibly because the file has Windows line \
                 endings"
            }
            name if name.contains(' ') => "; to run a shell command line, use sh -c '…'",
            _ => "",
        };
        CommandError::Failed(format!("cannot run {name}: {error}{hint}"))
    }

    fn spawn(&self, task: &Task) -> io::Result<Process> {
        let (report, log) = (
            self.reports.file_for(task.uuid, task.attempt),
            self.stores_logs.then(task_log_writer),
        );
        let mut words = self.words.iter();
        let mut command = Command::new(words.next().ok_or(io::ErrorKind::InvalidInput)?);
        command
            .args(words)
            .env(ADDRESS_ENV_VAR, &self.address)
            .env_remove("NOTIFY_SOCKET")
            .envs(task_env_vars(task))
            .env(trace_context::RUN_ENV_VAR, &task.run)
            .env(report::REPORT_ENV_VAR, report.path())
            .stdin(Stdio::piped())
            .stderr(Stdio::piped())
            .stdout(match task.keep_result || log.is_some() {
                true => Stdio::piped(),
                false => Stdio::inherit(),
            })
            .process_group(0);
        for (variable, value) in trace_context::env_vars(&task.metadata) {
            match value.filter(|value| !value.contains('\0')) {
                Some(value) => command.env(variable, value),
                // A task must not inherit the worker's own trace.
                None => command.env_remove(variable),
            };
        }
        let mut child = command.spawn()?;
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        let group = id.and_then(Pid::from_raw);
        let place = group.map(|pid| self.started.register(pid));
        group
            .into_iter()
            .for_each(|group| self.guarded.register(group));
        if let Some(mut stdin) = child.stdin.take() {
            let payload = task.payload.clone();
            // The program need not read all of its stdin.
            background::spawn(async move { _ = stdin.write_all(&payload).await });
        }
        let (said, (stdout_order, stderr_order)) = (Arc::default(), streams::Order::pair());
        let listener = background::spawn(stderr::forward_and_capture(
            child.stderr.take(),
            Arc::clone(&said),
            log.clone(),
            stderr_order,
        ));
        if let Some(stdout) = child.stdout.take_if(|_| !task.keep_result) {
            let forward = streams::forward(stdout, &STDOUT, log.clone(), stdout_order, |_| {});
            background::spawn(forward);
        }
        let printed = child
            .stdout
            .take()
            .map(|stdout| background::spawn(collect_stdout(stdout)));
        Ok(Process {
            group,
            _place: place,
            guarded: self.guarded.clone(),
            child,
            said,
            listener,
            printed,
            report,
            log,
        })
    }
}

impl Process {
    /// Waits until the program exits, then kills the processes that it left running, because another worker may soon
    /// claim the task.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        self.signal_group(Signal::KILL);
        self.drain_stderr().await;
        Ok(status)
    }

    async fn drain_stderr(&mut self) {
        // A process that left the group may keep stderr open.
        if !self.listener.is_finished() {
            _ = timeout(OUTPUT_DRAIN_TIMEOUT, &mut self.listener).await;
        }
    }

    /// Terminates the whole process group: with SIGTERM, then with SIGKILL after the grace period.
    async fn terminate(&mut self, grace: Duration) {
        self.signal_group(Signal::TERM);
        let ended = async {
            _ = self.child.wait().await;
            while self
                .group
                .is_some_and(|group| test_kill_process_group(group).is_ok())
            {
                sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(grace, ended).await.is_err() {
            self.signal_group(Signal::KILL);
            _ = self.child.wait().await;
        }
    }

    /// Returns a completion with the program's stdout as the result, or with the reason why it can't be used. Call it after the program
    /// has exited.
    async fn take_result(&mut self) -> Completion {
        let completion = Completion::default();
        let Some(printed) = self.printed.take() else {
            return completion;
        };
        match timeout(OUTPUT_DRAIN_TIMEOUT, printed).await {
            Ok(Ok(printed)) if printed.len() > MAX_RESULT_BYTES => {
                let why = format!("the program printed more than {MAX_RESULT_BYTES} bytes");
                completion.result_missing(why)
            }
            Ok(Ok(printed)) => completion.result(printed),
            _ => completion.result_missing("another process still has the program's stdout open"),
        }
    }

    async fn success(&mut self, job: &Job, next_state: &NextState) -> Outcome {
        let task = job.task();
        let report = self.report.read(next_state.is_set());
        let details = match report.route {
            Ok(_) => details_or_default(task, report.details),
            Err(_) => report.details.unwrap_or_default(),
        };
        if details.retry_after != 0 || details.not_tried {
            let text = "the program exited with code 0, so the retry in its report is ignored";
            log(task, text);
        }
        report_usage(job, details.used);
        let (route, completion) = (report.route, self.take_result().await);
        let outcome = route.and_then(|route| next_state.routed_success(task, route, completion));
        outcome.unwrap_or_else(|why| {
            let message = format!("the program succeeded, but its report is invalid: {why}");
            log(task, &message);
            // A retry would repeat finished work, and fail in the same way.
            Outcome::Failed(Failure::because(stderr::failure_message(message.as_bytes())).dead())
        })
    }

    /// Reads the report of a program that has not succeeded.
    fn read_report(&self, task: &Task) -> FailTaskRequest {
        let report = self.report.read(false);
        if report.route.is_ok_and(|route| route != Route::default()) {
            let text = "the program did not succeed, so the next state, payload or task in its report is ignored";
            log(task, text);
        }
        details_or_default(task, report.details)
    }

    /// Signals the whole group. The system does not reuse a group's id while a process is in it.
    fn signal_group(&self, signal: Signal) {
        if let Some(group) = self.group {
            // An empty group needs no signal.
            _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.group
            .into_iter()
            .for_each(|group| self.guarded.unregister(group));
    }
}

fn details_or_default<T: Default>(task: &Task, details: Result<T, String>) -> T {
    let warn = |error: &String| log(task, &format!("ignoring the program's report: {error}"));
    details.inspect_err(warn).unwrap_or_default()
}

/// The server would reject a success for invalid usage, although the work has been done.
fn report_usage(job: &Job, used: BTreeMap<String, i64>) {
    let used = parse_costs("used", used).map_err(|invalid| invalid.to_string());
    for (unit, total) in details_or_default(job.task(), used) {
        job.set_used(unit, total);
    }
}

/// A failed attempt, on the terms of its report.
fn failure(message: String, report: FailTaskRequest) -> Failure {
    let mut failure = match Failure::because(message) {
        failure if report.retry_after == 0 => failure,
        failure if report.retry_after < 0 => failure.dead(),
        failure => {
            let delay = Duration::from_secs(report.retry_after.unsigned_abs());
            failure.pause_limits(report.pause_limits, delay)
        }
    };
    for (unit, amount) in report.used {
        failure = failure.used(unit, amount);
    }
    if report.not_tried {
        failure.not_tried()
    } else {
        failure
    }
}

/// Reads all of a program's stdout. Keeps up to one byte more than the maximum result size, so that an oversized result
/// can be detected.
async fn collect_stdout(mut stdout: ChildStdout) -> Vec<u8> {
    let (mut printed, mut piece) = (Vec::new(), vec![0; 4096]);
    while let Ok(length @ 1..) = stdout.read(&mut piece).await {
        let room = (MAX_RESULT_BYTES + 1).saturating_sub(printed.len());
        printed.extend_from_slice(piece.get(..length.min(room)).unwrap_or_default());
    }
    printed
}

/// The environment variables that describe a task to its handler. The payload is on stdin.
fn task_env_vars(task: &Task) -> BTreeMap<String, String> {
    let metadata = serde_json::to_string(&task.metadata).unwrap_or_default();
    let submit_time = task
        .submit_time
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let own = [
        ("UUID", task.uuid.to_string()),
        ("QUEUE", task.queue.clone()),
        ("STATE", task.state.clone()),
        ("ATTEMPT", task.attempt.to_string()),
        ("FAILED_ATTEMPTS", task.failed_attempts.to_string()),
        ("MAX_ATTEMPTS", task.max_attempts.to_string()),
        ("WORKER", task.worker.clone()),
        ("PRIORITY", task.priority.to_string()),
        ("SUBMIT_TIME", rfc3339(submit_time.as_nanos() as i64)),
        ("UNIQUE_KEY", task.unique_key.clone()),
        ("LAST_ERROR", task.last_error.clone()),
        ("METADATA", metadata),
    ];
    let own = own.map(|(name, value)| (format!("CORNDOGS_TASK_{name}"), value));
    let pairs = task.metadata.iter();
    // A shell can't read variables with other characters in their names.
    let readable = pairs.map(|(key, value)| {
        (
            key.replace(|c: char| !is_env_name_char(c), "_")
                .to_ascii_uppercase(),
            value,
        )
    });
    let exact = task
        .metadata
        .iter()
        .filter(|(key, _)| key.chars().all(is_env_name_char));
    let exact = exact.map(|(key, value)| (key.clone(), value));
    // If several keys map to the same variable, the key with exactly that spelling wins.
    let pairs = readable.chain(exact);
    let pairs = pairs.map(|(key, value)| (format!("CORNDOGS_METADATA_{key}"), value.clone()));
    let all = own.into_iter().chain(pairs);
    // An environment variable can't hold a NUL.
    all.filter(|(_, value)| !value.contains('\0')).collect()
}

fn is_env_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_is_told_what_a_variable_can_hold() {
        let pairs = [("tenant", "a b"), ("user-id", "7"), ("odd", "a\0b")];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let uuid = "0198c0de-0000-7000-8000-000000000000";
        let task = corndogs_client::proto::Task {
            uuid: uuid.into(),
            attempt: 3,
            metadata: pairs.into(),
            ..Default::default()
        };
        let told = task_env_vars(&task.try_into().unwrap());
        assert_eq!(told["CORNDOGS_TASK_UUID"], uuid);
        assert_eq!(told["CORNDOGS_TASK_ATTEMPT"], "3");
        let metadata = r#"{"odd":"a\u0000b","tenant":"a b","user-id":"7"}"#;
        assert_eq!(told["CORNDOGS_TASK_METADATA"], metadata);
        for name in ["tenant", "TENANT"] {
            assert_eq!(told[&format!("CORNDOGS_METADATA_{name}")], "a b");
        }
        assert_eq!(told["CORNDOGS_METADATA_USER_ID"], "7");
        assert_eq!(told.len(), 15);
    }
}
