//! Tells the server when a handler starts, and when one ends that has outlived its attempt.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::HeldTask;
use crate::Task;
use crate::proto::work_act::Act;
use crate::proto::{ExtendTaskRequest, HandlerReport, HandlerState};
use crate::task_requests::extend_request;
use crate::worker::handler_run::HandlerRun;
use crate::worker::session::Session;

/// A task that is held for longer is reported before its first heartbeat.
const RECEIPT_DELAY: Duration = Duration::from_millis(500);
const START_RETRY_RANGE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
/// The server holds a handler's keys for at most this long after its attempt.
const MAX_HOLD: Duration = Duration::from_secs(600);
/// After a shutdown, the process may exit at any time, so holds are renewed for only this long.
const EXIT_HOLD: Duration = Duration::from_secs(3);

pub fn heartbeat(
    session: &Session,
    task: &Task,
    handler: Option<HandlerReport>,
    only_handler: bool,
) -> Act {
    let is_stopping = session.reports_stop();
    Act::Extend(ExtendTaskRequest {
        handler: handler.map(|report| HandlerReport {
            is_stopping,
            ..report
        }),
        only_handler,
        ..extend_request(task, renewal(session))
    })
}

/// How long a heartbeat keeps a lease or a hold.
fn renewal(session: &Session) -> Duration {
    if session.exiting.is_cancelled() {
        EXIT_HOLD
    } else {
        session.settings.lease
    }
}

impl HeldTask {
    pub fn needs_confirmation(&self) -> bool {
        self.run.is_reported
            && (self.run.is_reserved || self.session.running_attempt(&self.task) > 0)
    }

    /// Returns once the handler may start, or the task is lost or withdrawn. A start may be committed without a response,
    /// so the lease doesn't expire locally meanwhile.
    pub async fn confirm_start(self: Arc<Self>) {
        self.is_confirming.store(true, Ordering::Relaxed);
        tokio::select! {
            biased;
            _ = self.result() => {}
            () = self.request_start() => {}
        }
        self.is_confirming.store(false, Ordering::Relaxed);
    }

    async fn request_start(&self) {
        let (lease, mut pause) = (self.session.settings.lease, START_RETRY_RANGE.0);
        loop {
            let (asked, running_attempt) =
                (Instant::now(), self.session.running_attempt(&self.task));
            let report = self.run.report(HandlerState::Starting);
            let report = report.map(|report| HandlerReport {
                running_attempt,
                ..report
            });
            let act = heartbeat(&self.session, &self.task, report, false);
            match self.session.send(&self.task, &act, lease).await {
                Ok(answer) if !answer.is_reserved && asked.elapsed() < lease - lease / 3 => {
                    self.job.journal.update_canceling(answer.is_canceling);
                    return self.renew(asked);
                }
                Err(error) if error.is_lost() || error.is_permanent() => return self.lost.cancel(),
                _ => sleep(pause.min(lease / 3)).await,
            }
            pause = START_RETRY_RANGE.1.min(2 * pause);
        }
    }

    /// Reports that the task has arrived, and that it has started.
    pub(super) async fn send_receipts(&self) {
        let mut reported = None;
        while self.run.is_reported && reported.is_none_or(|state| state == HandlerState::Waiting) {
            sleep(RECEIPT_DELAY).await;
            let state = self.run.state();
            if reported.replace(state) != Some(state)
                && state != HandlerState::Ended
                && !self.is_withdrawn()
                && !self.session.is_polling()
            {
                let act = heartbeat(&self.session, &self.task, self.run.report(state), true);
                _ = Box::pin(
                    self.session
                        .send(&self.task, &act, self.session.settings.lease),
                )
                .await;
            }
        }
    }

    /// Keeps a running task from becoming a suspect if the process is killed during its grace period.
    pub(super) async fn announce_stop(&self) {
        self.session.stopping.cancelled().await;
        if self.is_running() && self.session.reports_stop() {
            _ = Box::pin(self.extend_lease(self.session.settings.lease)).await;
        }
    }

    /// Keeps the lease, or the keys that the server holds instead, until the handler has ended.
    pub(super) fn follow_handler(&self) {
        // An earlier report of the end may have overtaken the outcome that began the hold.
        let must_repeat =
            self.run.has_outlived.load(Ordering::Relaxed) && self.run.has_ended.is_cancelled();
        if self.run.is_reported && (!self.is_followed.swap(true, Ordering::Relaxed) || must_repeat)
        {
            self.session.follow(follow(
                self.session.clone(),
                self.task.clone(),
                self.run.clone(),
            ));
        }
    }
}

async fn follow(session: Arc<Session>, task: Arc<Task>, run: Arc<HandlerRun>) {
    let mut ended_at = None::<Instant>;
    while run.state() == HandlerState::Running && ended_at.is_none_or(|at| at.elapsed() < MAX_HOLD)
    {
        let act = heartbeat(&session, &task, run.report(HandlerState::Running), false);
        let (lease, is_exiting) = (renewal(&session), session.exiting.is_cancelled());
        let next = Instant::now() + lease / 3;
        let is_lost = session
            .send(&task, &act, lease)
            .await
            .is_err_and(|error| error.is_lost());
        if is_lost || run.has_outlived.load(Ordering::Relaxed) {
            run.attempt_ended.cancel();
            ended_at.get_or_insert_with(Instant::now);
        }
        tokio::select! {
            () = sleep_until(next) => {}
            () = run.has_ended.cancelled() => {}
            () = session.exiting.cancelled(), if !is_exiting => {}
        }
    }
    let is_running = run.state() == HandlerState::Running;
    run.has_outlived_hold.store(is_running, Ordering::Relaxed);
    let act = heartbeat(&session, &task, run.report(HandlerState::Ended), true);
    _ = session.send(&task, &act, Duration::MAX).await;
}
