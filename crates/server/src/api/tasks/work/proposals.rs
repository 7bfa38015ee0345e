//! The commands that a worker stream proposes: the worker's operations, and claims.

use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

use super::leases::MAX_RESPONSE_BYTES;
use super::operations::{self, OperationTranslator, PendingOperation};
use super::stream::{CLAIM_RETRY_DELAY, FinishedBatch, StopNotice, WorkerStream};
use crate::access::ResolvedCaller;
use crate::api::convert::limit_warnings::limit_warnings;
use crate::node::NodeError;
use crate::node::health::Health;
use crate::proto::durable::{ClaimTasks, Command, command::Kind};
use crate::proto::v1alpha1::{WorkAct, WorkAnswer};

/// The maximum number of tasks per claim, so that other waiting claims are served in between.
const MAX_CLAIM_BATCH: u64 = 100;
/// The longest time that a task from an earlier stream waits for credit before it is released.
const MAX_CREDIT_WAIT: Duration = Duration::from_secs(5);
/// A task waits for credit for at most its lease divided by this.
const CREDIT_WAIT_DIVISOR: u32 = 10;
/// Workers reconnect after an `UNAVAILABLE` result, which doesn't help on an almost full disk. Delaying that result
/// lets their other tasks continue in between.
const REJECTION_DELAY: Duration = Duration::from_secs(3);
const MAX_DELAYED_BATCHES: usize = 64;

/// Operations that are accepted or rejected together.
#[derive(Default)]
struct Batch {
    operations: Vec<PendingOperation>,
    commands: Vec<Command>,
}

impl WorkerStream {
    /// Proposes operations as one batch, except for those that lack disk space. Invalid operations get an error
    /// response immediately.
    pub(super) async fn propose_operations(&mut self, acts: impl Iterator<Item = WorkAct>) {
        let translate = OperationTranslator {
            translator: &self.backend.translator,
            idempotency_window: self.backend.idempotency_window,
        };
        let clock = self.backend.node.clock();
        let (mut admitted, mut restricted) = (Batch::default(), Batch::default());
        for act in acts {
            let permits = &self.backend.permits;
            let caller = &self.known.caller;
            let seen = match permits.authorize_caller(caller, &act).await {
                Ok(seen) => seen,
                Err(denied) => {
                    permits.record_rejection("Work", &self.origin, &denied);
                    self.answers
                        .push(operations::error_response(act.id, &denied));
                    continue;
                }
            };
            match translate.translate(act, || clock.task_uuid()) {
                Ok((act, mut command)) => {
                    operations::bind(&mut command, caller, seen);
                    if let Some(answer) = self.handle_progress(&act, &mut command) {
                        self.answers.push(answer);
                        continue;
                    }
                    // Checked here, so that the other operations of the batch still succeed.
                    if let Err(error) = self
                        .backend
                        .node
                        .check_version(std::slice::from_ref(&command))
                    {
                        self.answers.push(act.to_error_response(&error));
                        continue;
                    }
                    if let Some(uuid) = act.ends {
                        self.leases.add_pending_end(uuid);
                    }
                    let batch = match self.backend.node.lacks_space_for(&command) {
                        true => &mut restricted,
                        false => &mut admitted,
                    };
                    batch.operations.push(act);
                    batch.commands.push(command);
                }
                Err(answer) => self.answers.push(answer),
            }
        }
        self.propose(admitted);
        self.propose(restricted);
    }

    fn propose(&mut self, batch: Batch) {
        let Batch {
            operations,
            commands,
        } = batch;
        if !commands.is_empty() {
            let outcomes = self.backend.node.execute_all(&commands);
            self.acting
                .push(Box::pin(async { (operations, outcomes.await) }));
        }
    }

    /// Attaches the latest reported progress to a lease extension. A progress-only report gets its response
    /// immediately.
    fn handle_progress(&self, act: &PendingOperation, command: &mut Command) -> Option<WorkAnswer> {
        let Some(Kind::Extend(extend)) = &mut command.kind else {
            return None;
        };
        if !act.is_report {
            self.backend.node.attach_progress(extend);
            return None;
        }
        Some(
            match self
                .backend
                .node
                .report_progress_local(std::mem::take(extend))
            {
                Ok(found) => act.to_response(found),
                Err(error) => act.to_error_response(&error),
            },
        )
    }

    /// Queues the responses for a batch of operations that has completed or failed.
    pub(super) fn finish_operations(&mut self, (begun, outcomes): FinishedBatch) {
        // The events for the leases that these operations ended were sent earlier, so handle them first.
        while let Ok(news) = self.news.try_recv() {
            self.handle_lease_event(news);
        }
        for act in &begun {
            if let Some(uuid) = act.ends {
                self.leases.remove_pending_end(uuid);
            }
        }
        match outcomes {
            Ok(outcomes) => {
                let answers = begun.iter().zip(outcomes);
                self.answers.extend(answers.map(|(act, outcome)| {
                    let paused = act.paused_limits.as_ref();
                    let warnings =
                        paused.map(|paused| limit_warnings(&self.backend.node, &outcome, paused));
                    WorkAnswer {
                        warnings: warnings.unwrap_or_default(),
                        ..act.to_response(outcome)
                    }
                }));
            }
            Err(error) => {
                let answers = begun.iter().map(|act| act.to_error_response(&error));
                self.reject(answers.collect(), &error);
            }
        }
    }

    fn reject(&mut self, answers: Vec<WorkAnswer>, error: &NodeError) {
        let is_delayed = matches!(error, NodeError::Unavailable(_))
            && matches!(self.backend.node.health().get(), Health::Tight(_))
            && self.rejections.len() < MAX_DELAYED_BATCHES;
        match is_delayed {
            true => self.rejections.push(Box::pin(async {
                sleep(REJECTION_DELAY).await;
                answers
            })),
            false => self.answers.extend(answers),
        }
    }

    /// Claims tasks up to the worker's remaining credit, one claim at a time.
    pub(super) fn claim_more(&mut self) {
        self.schedule_release();
        let wanted = self.leases.available_credit().min(MAX_CLAIM_BATCH);
        let is_ending =
            self.is_closed || self.drained != StopNotice::No || self.leaving != StopNotice::No;
        if wanted == 0 || is_ending || self.claiming.is_some() || self.leases.is_backed_up() {
            return;
        }
        let Some(claim) = &self.claim else {
            return;
        };
        let batch = ClaimTasks {
            next: Some(claim.clone()),
            max_tasks: wanted as u32,
            max_bytes: MAX_RESPONSE_BYTES,
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let node = self.backend.node.clone();
        self.stop = Some(stop);
        let ResolvedCaller {
            caller, account, ..
        } = &self.known;
        if let Err(why) = account.count_claim(&caller.limits) {
            tracing::debug!("worker stream claim postponed: {why}");
            self.claiming = Some(Box::pin(sleep(CLAIM_RETRY_DELAY)));
            return;
        }
        self.claiming = Some(Box::pin(async move {
            let stopped = async { drop(stopped.await) };
            if let Err(why) = node.claim_for_stream(batch, stopped).await {
                tracing::debug!("worker stream claim failed, retrying: {why}");
                sleep(CLAIM_RETRY_DELAY).await;
            }
        }));
    }

    /// Nobody extends the lease of an undelivered task, so it is released before it expires and counts as a failure.
    fn schedule_release(&mut self) {
        let Some(task) = self.leases.first_unwanted() else {
            return;
        };
        if self.drained != StopNotice::No {
            self.release_unwanted();
        } else if self.credit_wait.is_none() {
            let lease = match task.timeout_s {
                ..=0 => Duration::MAX,
                seconds => Duration::from_secs(seconds.unsigned_abs()),
            };
            let wait = MAX_CREDIT_WAIT.min(lease / CREDIT_WAIT_DIVISOR);
            self.credit_wait = Some(Box::pin(sleep(wait)));
        }
    }

    /// Releases tasks that the session has claimed but the worker no longer wants.
    pub(super) fn release_unwanted(&mut self) {
        self.credit_wait = None;
        let unwanted = self.leases.take_unwanted().into_iter();
        self.propose(Batch {
            commands: unwanted
                .map(|task| operations::release_command(&task))
                .collect(),
            ..Batch::default()
        });
    }
}
