//! Tells the server when a handler starts, and when one ends that has outlived its attempt.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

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

pub fn heartbeat(
    session: &Session,
    task: &Task,
    handler: Option<HandlerReport>,
    only_handler: bool,
) -> Act {
    Act::Extend(ExtendTaskRequest {
        handler,
        only_handler,
        ..extend_request(task, session.settings.lease)
    })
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

    /// Keeps the lease, or the keys that the server holds instead, until the handler has ended.
    pub(super) fn follow_handler(&self) {
        if self.run.is_reported && !self.is_followed.swap(true, Ordering::Relaxed) {
            self.session.follow(follow(
                self.session.clone(),
                self.task.clone(),
                self.run.clone(),
            ));
        }
    }
}

async fn follow(session: Arc<Session>, task: Arc<Task>, run: Arc<HandlerRun>) {
    let (lease, mut ended_at) = (session.settings.lease, None::<Instant>);
    while run.state() == HandlerState::Running && ended_at.is_none_or(|at| at.elapsed() < MAX_HOLD)
    {
        let act = heartbeat(&session, &task, run.report(HandlerState::Running), false);
        let next = Instant::now() + lease / 3;
        let is_lost = session
            .send(&task, &act, lease)
            .await
            .is_err_and(|error| error.is_lost());
        if is_lost || run.has_outlived.load(Ordering::Relaxed) {
            ended_at.get_or_insert_with(Instant::now);
        }
        _ = timeout(next - Instant::now(), run.has_ended.cancelled()).await;
    }
    let act = heartbeat(&session, &task, run.report(HandlerState::Ended), true);
    _ = session.send(&task, &act, Duration::MAX).await;
    session.forget_run(&task);
}
