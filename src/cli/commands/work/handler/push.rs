//! The handler of `corndogs work --post`.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use corndogs_client::{Completion, Failure, Job, Outcome, Task};
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_push::{Delivery, Endpoint, MAX_BODY_BYTES};
use corndogs_server::api::convert::results::MAX_RESULT_BYTES;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::breaker::Breaker;
use super::route::NextState;
use super::{Handler, interrupted, log, overrun_message};
use crate::clock;
use crate::proto::v1alpha1;

const _: () = assert!(MAX_BODY_BYTES == MAX_RESULT_BYTES);

/// The initial and the maximum interval between checks of the endpoint.
const CHECK_INTERVALS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));
/// The maximum of the default for `Retry-After`.
const MAX_UNTRIED_DELAY_S: i64 = 60;
/// The minimum interval between log lines about throttled requests.
const THROTTLE_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// The statuses with which a healthy endpoint rejects one payload.
const PAYLOAD_ERRORS: [u16; 4] = [400, 409, 413, 422];

pub struct Push {
    pub(super) endpoint: Endpoint,
    pub(super) next_state: NextState,
    pub(super) dead_on: Vec<u16>,
    pub(super) pause_limits: Vec<String>,
    pub(super) breaker: Mutex<Breaker>,
    pub(super) is_reachable: AtomicBool,
    pub(super) next_throttle_log: Mutex<Duration>,
}

impl Handler for Push {
    async fn run(&self, job: &Job) -> Result<Outcome, CommandError> {
        let task = job.task();
        self.next_state.check_task(task)?;
        let posted = posted_fields(task);
        let delivery = tokio::select! {
            delivery = self.endpoint.deliver(&posted) => delivery,
            limit = interrupted(job) => match limit {
                Some(limit) => Delivery::Failed { message: overrun_message(limit), status: None },
                None => return Ok(Outcome::Release { has_begun: true }),
            },
        };
        self.update_health(task, &delivery);
        Ok(self.outcome(task, delivery))
    }

    async fn maintain(&self) -> Infallible {
        let mut logged = Vec::new();
        loop {
            if !self.is_reachable.load(Ordering::Relaxed) {
                self.wait_until_reachable().await;
            }
            let invalid = self.endpoint.invalid_files();
            for path in invalid.iter().filter(|path| !logged.contains(*path)) {
                print_note(&format!(
                    "{} is missing or invalid; its previous version remains in use",
                    path.display()
                ));
            }
            logged = invalid;
            sleep(CHECK_INTERVALS.0).await;
        }
    }

    fn capacity(&self) -> u32 {
        match self.is_reachable.load(Ordering::Relaxed) {
            true => self.breaker.lock().capacity(clock::monotonic()),
            false => 0,
        }
    }
}

impl Push {
    fn outcome(&self, task: &Task, delivery: Delivery) -> Outcome {
        // The server's backoff grows only with failed attempts, so it would retry these tasks every second.
        let default_delay = MAX_UNTRIED_DELAY_S.min(1 << (task.attempt - 1).clamp(0, 16));
        let untried = |message: String, retry_after: Option<i64>, limits: &[String]| {
            let delay = Duration::from_secs(retry_after.unwrap_or(default_delay).unsigned_abs());
            Outcome::Failed(
                Failure::because(message)
                    .not_tried()
                    .pause_limits(limits, delay),
            )
        };
        match delivery {
            Delivery::Accepted(body) => self.next_state.success(task, completion(body)),
            Delivery::Throttled(message, retry_after)
            | Delivery::Unavailable(message, retry_after) => {
                let (now, mut next_log) = (clock::monotonic(), self.next_throttle_log.lock());
                if now >= *next_log {
                    *next_log = now + THROTTLE_LOG_INTERVAL;
                    self.log(&format!(
                        "is throttling tasks, which will be retried: {message}"
                    ));
                }
                untried(message, retry_after, &self.pause_limits)
            }
            Delivery::Unreachable(message) => untried(message, None, &[]),
            Delivery::Failed { message, status } => {
                log(task, &format!("attempt {} failed: {message}", task.attempt));
                let is_dead = status.is_some_and(|status| self.dead_on.contains(&status));
                let failure = Failure::because(message);
                Outcome::Failed(if is_dead { failure.dead() } else { failure })
            }
        }
    }

    fn update_health(&self, task: &Task, delivery: &Delivery) {
        let mut breaker = self.breaker.lock();
        let (was_open, now) = (breaker.is_open(), clock::monotonic());
        let blames_task = |code| PAYLOAD_ERRORS.contains(&code) || self.dead_on.contains(&code);
        match delivery {
            Delivery::Accepted(_) => breaker.close(),
            Delivery::Failed { status, .. } if status.is_some_and(blames_task) => {}
            Delivery::Failed { .. } => breaker.record_failure(task.failed_attempts > 0, now),
            Delivery::Unavailable(..) => breaker.record_failure(task.attempt > 1, now),
            Delivery::Unreachable(_) => self.is_reachable.store(false, Ordering::Relaxed),
            Delivery::Throttled(..) => {}
        }
        match (was_open, breaker.is_open()) {
            (false, true) => {
                self.log("fails all requests; sending one at a time until one succeeds")
            }
            (true, false) => self.log("accepts requests again"),
            _ => {}
        }
    }

    async fn wait_until_reachable(&self) {
        let (mut delay, mut logged) = (CHECK_INTERVALS.0, String::new());
        while let Err(error) = self.endpoint.probe().await {
            if error != logged {
                print_note(&format!(
                    "{}; not claiming tasks until it is reachable",
                    escape_control(&error)
                ));
                logged = error;
            }
            sleep(delay).await;
            delay = CHECK_INTERVALS.1.min(delay * 2);
        }
        if !logged.is_empty() {
            self.log("is reachable again");
        }
        self.is_reachable.store(true, Ordering::Relaxed);
    }

    fn log(&self, text: &str) {
        print_note(&format!("{} {}", self.endpoint.url(), escape_control(text)));
    }
}

/// The fields that a request carries.
fn posted_fields(task: &Task) -> v1alpha1::Task {
    v1alpha1::Task {
        uuid: task.uuid.to_string(),
        queue: task.queue.clone(),
        attempt: task.attempt,
        failed_attempts: task.failed_attempts,
        max_attempts: task.max_attempts,
        metadata: task.metadata.clone(),
        run: task.run.clone(),
        payload: task.payload.clone(),
        ..Default::default()
    }
}

fn completion(body: Option<Bytes>) -> Completion {
    match body {
        Some(body) => Completion::default().result(body),
        None => Completion::default()
            .result_missing(format!("the response has more than {MAX_BODY_BYTES} bytes")),
    }
}
