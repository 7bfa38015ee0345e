//! The event loop that connects the worker stream to the endpoint.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_push::{Delivery, Endpoint};
use futures::future::{Abortable, LocalBoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tonic::{Code, Status};

use super::leases::Leases;
use super::outcome::OutcomeRules;
use super::stream::WorkStream;
use crate::cli::commands::work::retrying_client::BACKOFF_RANGE;
use crate::cli::commands::work::shutdown::{
    FINAL_REPORT_TIMEOUT, ShutdownLevel, StopSignals, log_tasks_in_flight,
};
use crate::clock;
use crate::proto::v1alpha1::{Task, WorkResponse};

/// How often heartbeats and deadlines are checked. The shortest lease is one second.
const TICK: Duration = Duration::from_millis(200);
/// The minimum interval between log lines about throttled requests.
const THROTTLE_LOG_INTERVAL: Duration = Duration::from_secs(60);

type Finished = (Rc<Task>, Delivery);

/// Posts tasks concurrently until a signal stops it.
pub struct PushWorker<'a> {
    endpoint: &'a Endpoint,
    rules: OutcomeRules,
    slots: usize,
    stream: WorkStream,
    leases: Leases,
    requests: FuturesUnordered<Abortable<LocalBoxFuture<'a, Finished>>>,
    /// Set while the endpoint is not known to be reachable; no tasks are claimed meanwhile.
    probe: Option<LocalBoxFuture<'a, ()>>,
    reconnect_delay: Duration,
    /// When the first stop signal arrived, and when the second did.
    stopped_at: Option<Duration>,
    forced_at: Option<Duration>,
    next_throttle_log: Duration,
    invalid_files: Vec<PathBuf>,
}

impl<'a> PushWorker<'a> {
    pub fn new(
        endpoint: &'a Endpoint,
        rules: OutcomeRules,
        stream: WorkStream,
        slots: usize,
        lease: Duration,
    ) -> Self {
        Self {
            endpoint,
            rules,
            slots,
            stream,
            leases: Leases::new(lease),
            requests: FuturesUnordered::new(),
            probe: Some(wait_until_reachable(endpoint, None).boxed_local()),
            reconnect_delay: BACKOFF_RANGE.0,
            stopped_at: None,
            forced_at: None,
            next_throttle_log: Duration::ZERO,
            invalid_files: Vec::new(),
        }
    }

    /// Returns the numbers of completed tasks and failed attempts.
    pub async fn run(mut self, mut signals: StopSignals) -> Result<(u64, u64), CommandError> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.has_stopped() {
            tokio::select! {
                response = self.stream.receive() => {
                    if let Err(status) = response.and_then(|response| self.handle_response(response)) {
                        self.reconnect(&status)?;
                    }
                }
                Some(first) = self.requests.next() => self.finish_requests(first.ok()),
                Some(()) = OptionFuture::from(self.probe.as_mut()) => self.probe = None,
                level = signals.next() => self.stop(level),
                _ = ticks.tick() => self.maintain()?,
            }
            if self.wants_tasks() && self.stream.flow.is_draining {
                self.stream.reopen(self.leases.restart(), Duration::ZERO);
            }
            let free_slots = self
                .wants_tasks()
                .then(|| self.leases.free_slots(self.slots));
            self.stream.send(self.leases.take_unsent(), free_slots);
        }
        if !self.leases.is_empty() {
            print_note(
                "the server is not responding; other workers can claim the tasks when their leases expire",
            );
        }
        Ok((self.leases.completed, self.leases.failed))
    }

    fn wants_tasks(&self) -> bool {
        self.probe.is_none() && self.stopped_at.is_none()
    }

    fn has_stopped(&self) -> bool {
        let is_overdue = |since: Duration| clock::monotonic() > since + FINAL_REPORT_TIMEOUT;
        let is_drained = |since| !self.stream.flow.expects_tasks() || is_overdue(since);
        self.forced_at.is_some_and(is_overdue)
            || (self.leases.is_empty() && self.stopped_at.is_some_and(is_drained))
    }

    fn stop(&mut self, level: ShutdownLevel) {
        if level == ShutdownLevel::Hurry {
            self.forced_at.get_or_insert_with(clock::monotonic);
            self.leases.release_all();
        } else {
            self.stopped_at = Some(clock::monotonic());
            log_tasks_in_flight(self.leases.running_uuids());
        }
    }

    fn handle_response(&mut self, response: WorkResponse) -> Result<(), Status> {
        self.stream.server.has_served.set(true);
        let mut acknowledged = Ok(());
        for answer in &response.answers {
            self.stream.server.log_warnings(&answer.warnings);
            acknowledged = acknowledged.and(self.leases.acknowledge(answer));
        }
        for lost in &response.lost {
            self.leases.lose(&lost.uuid, lost.attempt);
        }
        // A stream starts with the tasks that were in transit when its predecessor broke.
        let may_be_old = self.stream.flow.delivered - response.tasks.len() < self.slots;
        let (endpoint, now) = (self.endpoint, clock::monotonic());
        for task in response.tasks.into_iter().map(Rc::new) {
            if !self.wants_tasks() {
                self.leases.release(task);
                continue;
            }
            let registration = self.leases.start(task.clone(), now, may_be_old);
            let request = async move {
                let delivery = endpoint.deliver(&task).await;
                (task, delivery)
            };
            self.requests
                .push(Abortable::new(request.boxed_local(), registration));
        }
        acknowledged?;
        self.stream.server.report_availability(None);
        self.reconnect_delay = BACKOFF_RANGE.0;
        if response.is_leaving {
            self.stream
                .reopen(self.leases.restart(), self.reconnect_delay);
        }
        Ok(())
    }

    /// Collects all requests that have ended, so that their outcomes share a message. An aborted request has no outcome.
    fn finish_requests(&mut self, first: Option<Finished>) {
        let mut finished = Vec::from_iter(first);
        while let Some(Some(next)) = self.requests.next().now_or_never() {
            finished.extend(next);
        }
        for (task, delivery) in finished {
            self.observe(&task, &delivery);
            let act = self.rules.operation(&task, delivery);
            self.leases.finish(task, act);
        }
    }

    fn observe(&mut self, task: &Task, delivery: &Delivery) {
        match delivery {
            Delivery::Unreachable(error) if self.probe.is_none() => {
                self.probe =
                    Some(wait_until_reachable(self.endpoint, Some(error.clone())).boxed_local());
            }
            Delivery::Throttled { message, .. } if clock::monotonic() >= self.next_throttle_log => {
                self.next_throttle_log = clock::monotonic() + THROTTLE_LOG_INTERVAL;
                let (url, message) = (self.endpoint.url(), escape_control(message));
                print_note(&format!(
                    "{url} is throttling tasks, which will be retried: {message}"
                ));
            }
            Delivery::Failed { message, .. } => {
                let message = escape_control(message);
                print_note(&format!(
                    "{}: attempt {} failed: {message}",
                    task.uuid, task.attempt
                ));
            }
            _ => {}
        }
    }

    fn maintain(&mut self) -> Result<(), CommandError> {
        let now = clock::monotonic();
        self.leases.maintain(now);
        let invalid = self.endpoint.invalid_files();
        for path in invalid
            .iter()
            .filter(|path| !self.invalid_files.contains(path))
        {
            print_note(&format!(
                "{} is missing or invalid; its previous version remains in use",
                path.display()
            ));
        }
        self.invalid_files = invalid;
        if self.stream.flow.is_silent(now) {
            self.reconnect(&Status::deadline_exceeded(
                "no response on the worker stream",
            ))?;
        }
        Ok(())
    }

    fn reconnect(&mut self, status: &Status) -> Result<(), CommandError> {
        let server = &self.stream.server;
        let is_rejected = matches!(
            status.code(),
            Code::InvalidArgument
                | Code::PermissionDenied
                | Code::Unauthenticated
                | Code::Unimplemented
        );
        if is_rejected && !server.has_served.get() {
            return Err(server.fatal_error(status));
        }
        server.report_availability(Some(status));
        // The code alone also covers temporary limits, such as the number of streams.
        if status.code() == Code::ResourceExhausted && status.message().contains("bytes, got") {
            self.leases.drop_largest_result();
        }
        self.stream
            .reopen(self.leases.restart(), self.reconnect_delay);
        self.reconnect_delay = BACKOFF_RANGE.1.min(self.reconnect_delay * 2);
        Ok(())
    }
}

/// Probes the endpoint with exponential backoff. `error` is that of a connection that has just failed.
async fn wait_until_reachable(endpoint: &Endpoint, error: Option<String>) {
    let mut probed = match error {
        Some(error) => Err(error),
        None => endpoint.probe().await,
    };
    let (mut delay, mut logged) = (BACKOFF_RANGE.0, String::new());
    while let Err(error) = probed {
        if error != logged {
            print_note(&format!(
                "{}; not claiming tasks until it is reachable",
                escape_control(&error)
            ));
            logged = error;
        }
        sleep(delay).await;
        delay = BACKOFF_RANGE.1.min(delay * 2);
        probed = endpoint.probe().await;
    }
    if !logged.is_empty() {
        print_note(&format!("{} is reachable again", endpoint.url()));
    }
}
