//! The handler of `corndogs work --post`.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_control;
use corndogs_console::notice::print_note;
use corndogs_push::{Delivery, Endpoint, MAX_BODY_BYTES};
use corndogs_server::api::convert::results::MAX_RESULT_BYTES;
use tokio::time::sleep;

use super::breaker::Breaker;
use super::route::NextState;
use super::{Handler, Interrupt, failure, log, overrun_message, release};
use crate::cli::flags::task_ref::TaskRef;
use crate::clock;
use crate::proto::v1alpha1::work_act::Act;
use crate::proto::v1alpha1::{CompleteTaskRequest, FailTaskRequest, Task};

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
    pub(super) breaker: RefCell<Breaker>,
    pub(super) is_reachable: Cell<bool>,
    pub(super) next_throttle_log: Cell<Duration>,
}

impl Handler for Push {
    async fn run(&self, task: &Task, interrupt: Interrupt) -> Result<Act, CommandError> {
        self.next_state.check_task(task)?;
        let delivery = tokio::select! {
            delivery = self.endpoint.deliver(task) => delivery,
            limit = interrupt => match limit {
                Ok(limit) => Delivery::Failed { message: overrun_message(limit), status: None },
                Err(_) => return Ok(Act::Release(release(task, true))),
            },
        };
        self.update_health(task, &delivery);
        Ok(self.outcome(task, delivery))
    }

    async fn maintain(&self) -> Infallible {
        let mut logged = Vec::new();
        loop {
            if !self.is_reachable.get() {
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

    fn capacity(&self) -> usize {
        match self.is_reachable.get() {
            true => self.breaker.borrow().capacity(clock::monotonic()),
            false => 0,
        }
    }
}

impl Push {
    fn outcome(&self, task: &Task, delivery: Delivery) -> Act {
        // The server's backoff grows only with failed attempts, so it would retry these tasks every second.
        let default_delay = MAX_UNTRIED_DELAY_S.min(1 << (task.attempt - 1).clamp(0, 16));
        let untried = |message, retry_after: Option<i64>| FailTaskRequest {
            retry_after: retry_after.unwrap_or(default_delay),
            not_tried: true,
            ..failure(task, message)
        };
        match delivery {
            Delivery::Accepted(body) => self.next_state.success(task, completion(task, body)),
            Delivery::Throttled(message, retry_after)
            | Delivery::Unavailable(message, retry_after) => {
                let now = clock::monotonic();
                if now >= self.next_throttle_log.get() {
                    self.next_throttle_log.set(now + THROTTLE_LOG_INTERVAL);
                    self.log(&format!(
                        "is throttling tasks, which will be retried: {message}"
                    ));
                }
                Act::Fail(FailTaskRequest {
                    pause_limits: self.pause_limits.clone(),
                    ..untried(message, retry_after)
                })
            }
            Delivery::Unreachable(message) => Act::Fail(untried(message, None)),
            Delivery::Failed { message, status } => {
                log(task, &format!("attempt {} failed: {message}", task.attempt));
                let is_dead = status.is_some_and(|status| self.dead_on.contains(&status));
                Act::Fail(FailTaskRequest {
                    retry_after: if is_dead { -1 } else { 0 },
                    ..failure(task, message)
                })
            }
        }
    }

    fn update_health(&self, task: &Task, delivery: &Delivery) {
        let mut breaker = self.breaker.borrow_mut();
        let (was_open, now) = (breaker.is_open(), clock::monotonic());
        let blames_task = |code| PAYLOAD_ERRORS.contains(&code) || self.dead_on.contains(&code);
        match delivery {
            Delivery::Accepted(_) => breaker.close(),
            Delivery::Failed { status, .. } if status.is_some_and(blames_task) => {}
            Delivery::Failed { .. } => breaker.record_failure(task.failed_attempts > 0, now),
            Delivery::Unavailable(..) => breaker.record_failure(task.attempt > 1, now),
            Delivery::Unreachable(_) => self.is_reachable.set(false),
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
        self.is_reachable.set(true);
    }

    fn log(&self, text: &str) {
        print_note(&format!("{} {}", self.endpoint.url(), escape_control(text)));
    }
}

fn completion(task: &Task, body: Option<Bytes>) -> CompleteTaskRequest {
    CompleteTaskRequest {
        result_missing: match body {
            None if task.keep_result => {
                format!("the response has more than {MAX_BODY_BYTES} bytes")
            }
            _ => String::new(),
        },
        result: body.filter(|_| task.keep_result),
        ..TaskRef::from(task).into()
    }
}
