//! The commands that a worker stream proposes: the worker's operations, and its own changes to leases.

use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use tokio::time::sleep;
use uuid::Uuid;

use super::operations::{self, OperationTranslator, PendingOperation};
use super::receipts::Receipts;
use super::session;
use super::stream::{CLAIM_RETRY_DELAY, FinishedBatch, MAX_OPERATIONS_PER_BATCH, WorkerStream};
use crate::access::RoleScope;
use crate::api::request::authorization::WORK;
use crate::api::request::backend::Backend;
use crate::clock;
use crate::proto::durable::{Command, Extend, HandlerReport, HandlerState, command::Kind};
use crate::proto::v1alpha1::{WorkAct, WorkAnswer};
use crate::queue::rules::time_limit;
use crate::store::View;
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{HandlerStage, Task};

/// How often the lease of a task that waits for credit is extended within its duration.
const EXTENSIONS_PER_LEASE: u32 = 4;
/// Released workers reconnect after an `UNAVAILABLE` result, which doesn't help on an almost full disk. Delaying that result
/// lets their other tasks continue in between.
const REJECTION_DELAY: Duration = Duration::from_secs(3);
const MAX_DELAYED_REJECTIONS: usize = 1000;

impl WorkerStream {
    /// Proposes operations as one batch. Invalid operations get an error response immediately.
    pub(super) async fn propose_operations(&mut self, acts: impl Iterator<Item = WorkAct>) {
        let translate = OperationTranslator {
            translator: &self.backend.translator,
            idempotency_window: self.backend.idempotency_window,
            worker_id: self.instance_id,
        };
        let (now, clock) = (clock::monotonic(), self.backend.node.clock());
        let mut begun = Vec::with_capacity(acts.size_hint().0);
        let mut commands: Vec<Command> = Vec::with_capacity(acts.size_hint().0);
        let mut rejected = Vec::new();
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
            let id = act.id;
            match translate.translate(act, || clock.task_uuid()) {
                Ok((act, mut command)) => {
                    operations::bind(&mut command, caller, seen);
                    if let Some(kind) = &mut command.kind {
                        self.backend.node.supply_kept_priority(kind);
                    }
                    if defer_receipt(&self.backend, &mut self.receipts, &mut command) {
                        self.answers.push(WorkAnswer {
                            id,
                            ..WorkAnswer::default()
                        });
                        continue;
                    }
                    if let Some(answer) = self.handle_progress(&act, &mut command) {
                        self.answers.push(answer);
                        continue;
                    }
                    if let Some(error) = self.backend.node.space_rejection(&command) {
                        rejected.push(act.to_error_response(&error));
                        continue;
                    }
                    if let Some(uuid) = act.ends {
                        self.leases.add_pending_end(uuid);
                        self.prefetch
                            .record_outcome(uuid, operations::run_time(&command), now);
                    }
                    begun.push(act);
                    commands.push(command);
                }
                Err(status) => self.answers.push(operations::error_response(id, &status)),
            }
        }
        for answer in rejected {
            self.reject_later(answer);
        }
        self.propose(begun, &commands);
        self.record_starts(false);
    }

    /// `begun` is empty for the stream's own commands.
    fn propose(&mut self, begun: Vec<PendingOperation>, commands: &[Command]) {
        if !commands.is_empty() {
            let outcomes = self.backend.node.execute_all(commands);
            let bytes = commands.iter().map(Message::encoded_len).sum();
            self.acting_bytes += bytes;
            self.acting
                .push(Box::pin(async move { (begun, bytes, outcomes.await) }));
        }
    }

    /// Stops claiming for an unresponsive worker, and takes its reserved tasks back. The others may be running.
    pub(super) fn check_receipts(&mut self) {
        self.record_starts(false);
        self.receipts.check(clock::monotonic());
        if !self.receipts.is_overdue() || !self.acting.is_empty() {
            return;
        }
        self.stop = None;
        let reserved = self
            .delivered_tasks()
            .filter(|task| task.is_reserved())
            .take(MAX_OPERATIONS_PER_BATCH);
        let commands: Vec<_> = reserved
            .map(|task| operations::revoke_command(&task))
            .collect();
        self.propose(Vec::new(), &commands);
    }

    /// Checks the role, because a `hello` can list any task as held.
    fn delivered_tasks(&self) -> impl Iterator<Item = Arc<Task>> {
        self.leases
            .held()
            .filter_map(|(uuid, attempt)| {
                session::leased_task(&self.backend, uuid, attempt).ok()?
            })
            .filter(|task| {
                self.known
                    .caller
                    .has_role(WORK, RoleScope::Queue(&task.queue))
            })
    }

    /// Keeps a draining worker's tasks from becoming suspects if its supervisor kills it.
    pub(super) fn report_stopping(&mut self) {
        let report = HandlerReport {
            is_stopping: true,
            ..HandlerReport::default()
        };
        let tasks = self.delivered_tasks().filter(|task| task.reports_handler());
        let commands: Vec<_> = tasks
            .map(|task| operations::report_command(&task, report))
            .collect();
        for commands in commands.chunks(MAX_OPERATIONS_PER_BATCH) {
            self.propose(Vec::new(), commands);
        }
    }

    /// The worker cannot end the hold of a task that was canceled between its claim and its delivery.
    pub(super) fn end_hold_of_undelivered(&mut self, task: &Task) {
        let has_hold =
            |view: &dyn View| Ok(view.controls().holds().of_task(task.uuid).next().is_some());
        if self.backend.node.read_local(has_hold).unwrap_or(false) {
            let report = HandlerReport {
                state: HandlerState::Ended.into(),
                ..HandlerReport::default()
            };
            self.propose(Vec::new(), &[operations::report_command(task, report)]);
        }
    }

    /// Writes the deferred starts that are due to the log, unless a heartbeat or an outcome has made that unnecessary.
    pub(super) fn record_starts(&mut self, is_closing: bool) {
        let mut commands = Vec::new();
        while self.receipts.is_pending()
            && let Some(start) = self.receipts.take_start(clock::monotonic(), is_closing)
        {
            let is_running = state_in(&start) == Some(HandlerState::Running);
            if is_running
                && task_of(&self.backend, &start)
                    .is_some_and(|task| task.extras.handler.stage == HandlerStage::Unreported)
            {
                commands.push(Command {
                    kind: Some(Kind::Extend(start)),
                    ..Command::default()
                });
            }
        }
        for commands in commands.chunks(MAX_OPERATIONS_PER_BATCH) {
            self.propose(Vec::new(), commands);
        }
    }

    fn reject_later(&mut self, answer: WorkAnswer) {
        match self.rejections.len() < MAX_DELAYED_REJECTIONS {
            true => self.rejections.push(Box::pin(async {
                sleep(REJECTION_DELAY).await;
                answer
            })),
            false => self.answers.push(answer),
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
    pub(super) fn finish_operations(&mut self, (begun, bytes, outcomes): FinishedBatch) {
        self.acting_bytes -= bytes;
        // The events for the leases that these operations ended were sent earlier, so handle them first.
        self.handle_queued_events();
        for act in &begun {
            if let Some(uuid) = act.ends {
                self.leases.remove_pending_end(uuid);
            }
        }
        match outcomes {
            Ok(outcomes) => {
                let answers = begun.iter().zip(outcomes);
                self.answers
                    .extend(answers.map(|(act, outcome)| WorkAnswer {
                        warnings: act.warnings(&self.backend.node, &outcome),
                        ..act.to_response(outcome)
                    }));
            }
            Err(error) => {
                let answers = begun.iter().map(|act| act.to_error_response(&error));
                self.answers.extend(answers);
            }
        }
    }

    /// Keeps the leases of tasks that wait for credit, whose expiry would count as a failure. Releasing them would be
    /// unsafe, because a newer stream on another node may already have delivered them. Fencing by stream would not
    /// help: the takeover of an abandoned stream can reach the log last, with an outdated list of held tasks.
    pub(super) fn extend_unwanted(&mut self) {
        if self.extending.is_some() {
            return;
        }
        let expiring = || self.leases.unwanted().filter(|task| task.timeout_s > 0);
        let Some(shortest_s) = expiring().map(|task| task.timeout_s.unsigned_abs()).min() else {
            return;
        };
        let commands: Vec<_> = expiring()
            .map(|task| operations::extend_command(task))
            .collect();
        let outcomes = self.backend.node.execute_all(&commands);
        self.extending = Some(Box::pin(async move {
            let pause = match outcomes.await {
                Ok(_) => Duration::from_secs(shortest_s) / EXTENSIONS_PER_LEASE,
                Err(_) => CLAIM_RETRY_DELAY,
            };
            sleep(pause).await;
        }));
    }

    /// Releases tasks that the session has claimed but the worker no longer wants. A drain is final, so no later stream
    /// delivers them.
    pub(super) fn release_unwanted(&mut self) {
        let unwanted = self.leases.take_unwanted();
        if !unwanted.is_empty() {
            let returned = unwanted
                .iter()
                .map(|task| operations::release_command(task));
            self.propose(Vec::new(), &returned.collect::<Vec<_>>());
        }
    }
}

fn state_in(extend: &Extend) -> Option<HandlerState> {
    Some(extend.target.as_ref()?.handler?.state())
}

fn task_of(backend: &Backend, extend: &Extend) -> Option<Arc<Task>> {
    let target = extend.target.as_ref()?;
    session::leased_task(
        backend,
        Uuid::from_slice(&target.uuid).ok()?,
        target.attempt,
    )
    .ok()?
}

/// Keeps a command out of the log if it only reports that a task is waiting or has started, and returns whether it did.
fn defer_receipt(backend: &Backend, receipts: &mut Receipts, command: &mut Command) -> bool {
    let Some(Kind::Extend(extend)) = &mut command.kind else {
        return false;
    };
    if !extend.only_handler
        || !matches!(
            state_in(extend),
            Some(HandlerState::Waiting | HandlerState::Running)
        )
    {
        return false;
    }
    // A worker counts a lease from the task's arrival, so after a slow delivery, its first heartbeat would be too late.
    let now_ns = backend.node.clock().now().steady_ns;
    let task = task_of(backend, extend);
    let age_ns = task
        .as_ref()
        .map_or(0, |task| now_ns.saturating_sub(task.timed_from.steady_ns));
    if extend.timeout_s > 0 && age_ns > extend.timeout_s.saturating_mul(NS_PER_S / 2) {
        extend.only_handler = false;
        return false;
    }
    // A time limit applies only once the start is in the log.
    let is_limited = |task: Arc<Task>| {
        backend
            .node
            .read_local(|view| Ok(time_limit::of_task(view, &task) > 0))
    };
    if state_in(extend) == Some(HandlerState::Running)
        && task.is_some_and(|task| is_limited(task).unwrap_or(false))
    {
        return false;
    }
    receipts.defer_start(std::mem::take(extend), clock::monotonic());
    true
}
