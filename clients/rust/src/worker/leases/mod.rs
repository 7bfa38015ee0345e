//! Held tasks: their states, heartbeats and interruptions.

use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::handler::{CLEAN_UP_TIMEOUT, HandlerResult, sleep_if_set};
use super::handler_run::HandlerRun;
use super::job::{Job, Outcome, Usage};
use super::session::Session;
use super::step_store::ServerStore;
use super::summary::TaskEnd;
use crate::proto::work_act::Act;
use crate::steps::{Halt, Journal, StepOptions};
use crate::task_requests::progress_request;
use crate::{Error, Task};

mod moves;
mod outcomes;
mod reports;

/// The minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// How long a shutdown that has waited for a handler still waits for the server.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(5);

/// A waiting task either runs and then ends, or is withdrawn.
enum State {
    Waiting,
    Running,
    Ended(HandlerResult),
    /// The handler will never start.
    Withdrawn,
}

/// A claimed task. It uses the worker's capacity until its outcome is reported and its handler has left the slot.
pub struct HeldTask {
    pub job: Job,
    /// A handler is aborted once this is cancelled for all of its tasks.
    pub abandoned: CancellationToken,
    pub run: Arc<HandlerRun>,
    is_confirming: AtomicBool,
    is_followed: AtomicBool,
    session: Arc<Session>,
    task: Arc<Task>,
    state: watch::Sender<State>,
    /// Cancelled when the server reports the lease as lost, or has not confirmed it for its whole duration.
    lost: CancellationToken,
    /// Whether the lease ran out on this process's clock before the server reported it as lost.
    has_expired: AtomicBool,
    arrived: Instant,
    lease_start: Mutex<Instant>,
}

impl Drop for HeldTask {
    fn drop(&mut self) {
        self.session.forget(&self.task);
    }
}

impl HeldTask {
    pub fn new(
        session: Arc<Session>,
        task: Task,
        lost: CancellationToken,
        run: Arc<HandlerRun>,
    ) -> Self {
        let store = ServerStore {
            session: session.clone(),
            task: Arc::new(task),
            run: run.clone(),
            used: Usage::default(),
            progress: Arc::default(),
        };
        let task = store.task.clone();
        Self {
            job: Job {
                task: task.clone(),
                used: store.used.clone(),
                progress: store.progress.clone(),
                options: StepOptions {
                    fallback_max_attempts: session.settings.max_attempts.into(),
                    ..StepOptions::default()
                },
                max_attempts: run.applied_max_attempts.unwrap_or(task.max_attempts),
                log: session.logs.open(&task),
                exceeded_limit: run.exceeded_limit.clone(),
                journal: Arc::new(Journal::new(store, task.clone(), session.stopping.clone())),
            },
            abandoned: CancellationToken::new(),
            run,
            is_confirming: AtomicBool::new(false),
            is_followed: AtomicBool::new(false),
            session,
            task,
            state: watch::Sender::new(State::Waiting),
            lost,
            has_expired: AtomicBool::new(false),
            arrived: Instant::now(),
            lease_start: Mutex::new(Instant::now()),
        }
    }

    /// Returns whether the handler may start now. This reads the clock, because timers are late after a stall.
    pub fn begin(&self) -> bool {
        let lease = self.session.settings.lease;
        // The margin allows for the time that the task spent in transit.
        let is_lost = self.lost.is_cancelled() || self.lease_start().elapsed() > lease - lease / 12;
        if is_lost
            || self.time_to_start() == Some(Duration::ZERO)
            || self.job.stopping().is_cancelled()
        {
            self.withdraw();
        }
        self.stop_waiting(State::Running)
    }

    /// Keeps the handler from starting. Returns false if the task is no longer waiting.
    pub fn withdraw(&self) -> bool {
        self.stop_waiting(State::Withdrawn)
    }

    fn stop_waiting(&self, next: State) -> bool {
        let mut was_waiting = false;
        self.state.send_if_modified(|state| {
            was_waiting = matches!(state, State::Waiting);
            if was_waiting {
                if matches!(next, State::Running) {
                    self.run.began.get_or_init(Instant::now);
                } else {
                    self.run.attempt_ended.cancel();
                }
                *state = next;
            }
            // Tasks that the handler's thread wakes run later than others, which would split a batch's completions.
            was_waiting && !matches!(state, State::Running)
        });
        was_waiting
    }

    pub fn is_running(&self) -> bool {
        matches!(*self.state.borrow(), State::Running)
    }

    fn is_withdrawn(&self) -> bool {
        matches!(*self.state.borrow(), State::Withdrawn)
    }

    pub fn end(&self, result: HandlerResult) {
        self.state.send_replace(State::Ended(result));
    }

    /// Waits for the handler's result, which is `None` if the task was withdrawn.
    async fn result(&self) -> Option<HandlerResult> {
        let mut states = self.state.subscribe();
        let last = states.wait_for(|state| matches!(state, State::Ended(_) | State::Withdrawn));
        match &*last.await.ok()? {
            State::Ended(result) => Some(result.clone()),
            _ => None,
        }
    }

    /// The time left before the task expires. Both timestamps are the server's, so the clocks needn't agree.
    fn time_to_start(&self) -> Option<Duration> {
        let allowed = self.task.start_by?.duration_since(self.task.update_time);
        let allowed = allowed.ok().filter(|allowed| !allowed.is_zero())?;
        Some(allowed.saturating_sub(self.arrived.elapsed()))
    }

    /// Keeps the lease until the task's outcome is reported.
    pub async fn hold(&self) -> TaskEnd {
        let keep_lease = async {
            tokio::select! {
                () = self.send_heartbeats() => {}
                () = self.report_progress() => {}
                () = self.lost.cancelled() => {}
            }
            if !self.has_expired.load(Ordering::Relaxed) {
                self.run.attempt_ended.cancel();
            }
            self.lost.cancel();
            self.withdraw();
            self.follow_handler();
            pending().await
        };
        let withdraw_when_due = async {
            let expiry = sleep_if_set(self.time_to_start());
            self.job.stopping().run_until_cancelled(expiry).await;
            self.withdraw();
            self.announce_stop().await;
            pending().await
        };
        let _abandon = self.abandoned.clone().drop_guard();
        let send_receipts = async {
            self.send_receipts().await;
            pending().await
        };
        let end = tokio::select! {
            biased;
            end = self.supervise() => end,
            () = self.give_up_at_exit(), if self.session.settings.waits_for_handlers => TaskEnd::Unknown,
            never = keep_lease => never,
            never = withdraw_when_due => never,
            never = send_receipts => never,
        };
        if matches!(end, TaskEnd::Lost) || self.run.has_outlived.load(Ordering::Relaxed) {
            self.follow_handler();
        }
        if let Some(log) = &self.job.log {
            let has_succeeded = matches!(end, TaskEnd::Completed | TaskEnd::Moved);
            self.session
                .logs
                .end(log, has_succeeded && !self.job.journal.is_canceling());
        }
        end
    }

    /// Returns when a shutdown can no longer wait for the server. Only the end of the grace period gives up on finished work.
    async fn give_up_at_exit(&self) {
        self.session.stopping.cancelled().await;
        if self.result().await.is_some() {
            self.session.halted.cancelled().await;
        }
        sleep(FINAL_REPORT_TIMEOUT).await;
    }

    async fn supervise(&self) -> TaskEnd {
        let result = tokio::select! {
            biased;
            result = self.result() => result,
            () = self.interrupted() => self.cancel_handler().await,
        };
        let result = match result {
            // After the queue's time limit, the server keeps its own message, but adds the details of this failure.
            Some(Ok(Outcome::Failed(_))) if self.session.settings.waits_for_handlers => result,
            _ => self.run.overrun().map(Err).or(result),
        };
        let message = match &result {
            Some(Err(fault)) => Some(fault.message.clone()),
            Some(Ok(Outcome::Failed(failure))) => Some(failure.to_string()),
            _ => None,
        };
        if let Some(message) = message {
            Box::pin(self.job.journal.replay_if_unrecognized(Some(&message))).await;
        }
        match self.job.journal.halt() {
            Some(Halt::Suspended) => TaskEnd::Suspended,
            Some(Halt::Released) => self.release().await,
            Some(Halt::Failed(step, failure)) => self.fail_at(step, failure, None).await,
            Some(Halt::Fatal(message)) => self.fail_permanently(message).await,
            Some(Halt::Declined(why)) => self.report(Outcome::InvalidArguments { why }).await,
            halt => match result {
                // The time limit cancels the handler, so its steps then consider the attempt lost.
                Some(Err(fault)) if halt.is_none() || fault.is_time_limit() => {
                    self.report_fault(fault).await
                }
                Some(Ok(outcome)) if halt.is_none() => self.report(outcome).await,
                Some(_) if !self.session.halted.is_cancelled() => TaskEnd::Lost,
                _ => self.release().await,
            },
        }
    }

    /// Returns once the lease is lost or the grace period has ended.
    async fn interrupted(&self) {
        let halted = self.session.halted.cancelled();
        self.lost.run_until_cancelled(halted).await;
    }

    /// Returns the handler's result only if the cancellation can't have caused it. The lease may merely be unconfirmed,
    /// so the server decides whether that result counts.
    async fn cancel_handler(&self) -> Option<HandlerResult> {
        self.withdraw();
        self.job.journal.cancelled.cancel();
        if self.session.settings.waits_for_handlers {
            return self.result().await;
        }
        if self.run.overrun().is_some() {
            self.run.has_timed_out.store(true, Ordering::Relaxed);
            self.abandoned.cancel();
            return None;
        }
        let abort = async {
            let halted = &self.session.halted;
            let _ = timeout(self.session.settings.grace, halted.cancelled()).await;
            self.abandoned.cancel();
            // A handler that blocks can't be aborted, and may still finish its work.
            halted.cancelled().await;
            self.lost.run_until_cancelled(sleep(CLEAN_UP_TIMEOUT)).await;
        };
        let result = tokio::select! {
            biased;
            result = self.result() => result,
            () = abort => None,
        };
        // After an outage, the server has kept a lease that has expired here.
        let may_be_kept = self.run.is_reported && self.has_expired.load(Ordering::Relaxed);
        result.filter(|result| match result {
            Ok(_) => !self.job.journal.is_watched(),
            Err(fault) => fault.is_time_limit() && may_be_kept,
        })
    }

    fn lease_start(&self) -> MutexGuard<'_, Instant> {
        self.lease_start
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Extends the lease, and considers it lost unless that succeeds.
    pub async fn confirm_lease(&self) {
        let extension = self.extend_lease(self.session.settings.lease);
        if let Some(Err(_)) = self.job.stopping().run_until_cancelled(extension).await {
            self.lost.cancel();
        }
    }

    /// Extends the lease whenever a third of it has elapsed, and returns once it is lost.
    async fn send_heartbeats(&self) {
        let lease = self.session.settings.lease;
        let mut next = *self.lease_start() + lease / 3;
        loop {
            let end = *self.lease_start() + lease;
            sleep_until(next.min(end)).await;
            while self.is_confirming.load(Ordering::Relaxed) {
                sleep(lease / 10).await;
            }
            let left = lease.saturating_sub(self.lease_start().elapsed());
            if left.is_zero() {
                self.has_expired.store(true, Ordering::Relaxed);
                self.session.expire(&self.task);
                return;
            }
            match Box::pin(self.extend_lease(left)).await {
                Ok(()) => next = *self.lease_start() + lease / 3,
                Err(error) if error.is_lost() => return,
                Err(error) => {
                    tracing::warn!(uuid = %self.task.uuid, %error, "cannot extend the lease");
                    next = Instant::now() + lease / 10;
                }
            }
        }
    }

    /// Tries to extend the lease, for at most `within`. The new lease is measured from before the request.
    async fn extend_lease(&self, within: Duration) -> Result<(), Error> {
        let begin = Instant::now();
        let act = reports::heartbeat(
            &self.session,
            &self.task,
            self.run.report(self.run.state()),
            false,
        );
        let answer = self.session.send(&self.task, &act, within).await?;
        self.job.journal.update_canceling(answer.is_canceling);
        self.renew(begin);
        Ok(())
    }

    fn renew(&self, since: Instant) {
        let mut start = self.lease_start();
        *start = since.max(*start);
    }

    /// Forwards the handler's progress reports, and returns once the lease is lost.
    async fn report_progress(&self) {
        let mut reports = self.job.progress.subscribe();
        reports.mark_changed();
        // The channel is never closed, because `self` also holds the sender.
        while let Ok(()) = reports.changed().await {
            let Some(progress) = reports.borrow_and_update().clone() else {
                continue;
            };
            let act = Act::Extend(progress_request(&self.task, progress));
            match self.session.send(&self.task, &act, PROGRESS_INTERVAL).await {
                Err(error) if error.is_lost() => return,
                Err(_) => reports.mark_changed(),
                Ok(answer) => self.job.journal.update_canceling(answer.is_canceling),
            }
            sleep(PROGRESS_INTERVAL).await;
        }
    }
}
