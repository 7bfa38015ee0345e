//! Worker operations: the equivalents of the unary calls, without the per-call overhead.

use std::time::Duration;

use bytes::Bytes;
use tonic::{Code, Status};
use uuid::Uuid;

use crate::access::Caller;
use crate::api::convert::failures;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::limit_warnings::limit_warnings;
use crate::api::convert::postponed_cancel;
use crate::api::convert::steps::step_to_proto;
use crate::api::convert::translator::{self, Translator};
use crate::api::convert::update_warnings::UpdateWarnings;
use crate::api::convert::validate::CheckResult;
use crate::api::request::authorization::CheckedTasks;
use crate::api::request::command_context::CommandContext;
use crate::api::request::idempotency::{self, IdempotentRequest};
use crate::api::wire::reason::{Reason, reason_of};
use crate::api::wire::status::{InvalidField, short_message, to_status, unexpected_outcome};
use crate::node::Node;
use crate::node::NodeError;
use crate::proto::durable::{
    Command, Extend, HandlerReport, Release, RequestKey, Target, command::Kind,
};
use crate::proto::v1alpha1::{WorkAct, WorkAnswer, work_act::Act};
use crate::queue::{Outcome, TaskRow};
use crate::store::rows::Task;

/// An operation that has been proposed.
pub struct PendingOperation {
    /// The operation's id, which the response echoes.
    id: i64,
    /// Whether it is a submit, whose response includes the task's uuid.
    is_submit: bool,
    /// Whether its response includes the task's state.
    returns_state: bool,
    /// Whether it only reports progress.
    pub is_report: bool,
    /// The task whose lease it may end.
    pub ends: Option<Uuid>,
    /// For a completion, failure or release: the limits that it pauses.
    paused_limits: Option<Vec<String>>,
    /// The parts of the request that were dropped.
    warnings: Vec<String>,
    keyed_submits: KeyedSubmits,
    update: Option<UpdateWarnings>,
    /// The task whose cancellation it may postpone.
    may_postpone: Option<Uuid>,
}

/// Translates worker operations into commands.
pub struct OperationTranslator<'a> {
    /// Translates requests, using the configured defaults and limits.
    pub translator: &'a Translator,
    /// How long responses to operations with an idempotency key are retained.
    pub idempotency_window: Duration,
    /// Identifies the worker in its releases.
    pub worker_id: u64,
}

impl OperationTranslator<'_> {
    /// Returns the command for an operation, or an error if the operation is invalid.
    pub fn translate(
        &self,
        act: WorkAct,
        new_uuid: impl Fn() -> Uuid,
    ) -> Result<(PendingOperation, Command), Status> {
        let WorkAct { id, act, key } = act;
        let Some(act) = act else {
            let why = "this node does not support the worker operation";
            return Err(Status::unimplemented(why));
        };
        let is_submit = matches!(act, Act::Submit(_));
        let is_report = matches!(&act, Act::Extend(extend) if extend.only_progress);
        let returns_state = matches!(act, Act::Fail(_) | Act::Release(_));
        let mut warnings = Vec::new();
        let command = self.build_command(act, &key, new_uuid, &mut warnings)?;
        let ends = ending_lease(&command);
        let begun = PendingOperation {
            id,
            is_submit,
            returns_state,
            is_report,
            warnings,
            ends,
            keyed_submits: command
                .kind
                .as_ref()
                .map(KeyedSubmits::of)
                .unwrap_or_default(),
            update: match &command.kind {
                Some(Kind::Update(update)) => Some(UpdateWarnings::of(update)),
                _ => None,
            },
            may_postpone: command.kind.as_ref().and_then(postponed_cancel::candidate),
            paused_limits: match &command.kind {
                Some(Kind::Fail(fail)) => Some(fail.pause_limits.clone()),
                Some(Kind::Complete(_) | Kind::Release(_)) => Some(Vec::new()),
                Some(Kind::Update(update)) if !update.used.is_empty() => Some(Vec::new()),
                _ => None,
            },
        };
        Ok((begun, command))
    }

    fn build_command(
        &self,
        act: Act,
        key: &str,
        new_uuid: impl Fn() -> Uuid,
        warnings: &mut Vec<String>,
    ) -> Result<Command, InvalidField> {
        let translator = self.translator;
        let (key, kind) = match act {
            Act::Submit(act) => {
                let key = self.idempotency_key("SubmitTask", key, &act)?;
                (key, Kind::Submit(translator.submit(act, new_uuid)?))
            }
            Act::Complete(act) => {
                let key = self.idempotency_key("CompleteTask", key, &act)?;
                (key, Kind::Complete(translator.complete(act, new_uuid)?))
            }
            Act::Fail(act) => {
                let key = self.idempotency_key("FailTask", key, &act)?;
                (
                    key,
                    Kind::Fail(failures::translate_fail(
                        act,
                        translator.max_payload_bytes,
                        warnings,
                    )?),
                )
            }
            Act::Release(act) => {
                let key = self.idempotency_key("ReleaseTask", key, &act)?;
                let release = failures::translate_release(act, self.worker_id, warnings)?;
                (key, Kind::Release(release))
            }
            Act::Extend(act) => {
                let key = self.idempotency_key("ExtendTask", key, &act)?;
                (key, Kind::Extend(translator::translate_extend(act)?))
            }
            Act::Update(act) => {
                let key = self.idempotency_key("UpdateTask", key, &act)?;
                (key, Kind::Update(translator.update(act)?))
            }
            Act::BeginStep(act) => {
                let key = self.idempotency_key("BeginStep", key, &act)?;
                (key, Kind::BeginStep(translator.begin_step(act)?))
            }
            Act::SaveStep(act) => {
                let key = self.idempotency_key("SaveStep", key, &act)?;
                (key, Kind::SaveStep(translator.save_step(act)?))
            }
            Act::Suspend(act) => {
                let key = self.idempotency_key("SuspendTask", key, &act)?;
                (key, Kind::Suspend(translator.suspend(act, new_uuid)?))
            }
            Act::Cancel(act) => {
                let key = self.idempotency_key("CancelTask", key, &act)?;
                (key, Kind::Cancel(translator.cancel(act)?))
            }
        };
        Ok(Command {
            key,
            kind: Some(kind),
            audit_record: None,
        })
    }

    /// Builds the same key as the unary call, so that an operation can be retried as a unary call and vice versa.
    fn idempotency_key(
        &self,
        method: &str,
        key: &str,
        request: &impl IdempotentRequest,
    ) -> CheckResult<Option<RequestKey>> {
        match key {
            "" => Ok(None),
            key => idempotency::parse_key(key.as_bytes(), method, request, self.idempotency_window)
                .map(Some),
        }
    }
}

/// Binds an operation's command to its caller, and to the tasks that existed at authorization time.
pub fn bind(command: &mut Command, caller: &Caller, seen: CheckedTasks) {
    let terms = CommandContext {
        key: command
            .key
            .take()
            .map(|key| idempotency::scope_to_caller(key, caller)),
        seen,
        ..CommandContext::default()
    };
    if let Some(kind) = &mut command.kind {
        command.key = terms.bind(kind);
    }
}

/// Matches a task only during this lease. The attempt alone would still match after a timeout.
fn lease_target(task: &Task) -> Target {
    Target {
        uuid: Bytes::copy_from_slice(task.uuid.as_bytes()),
        attempt: task.attempt,
        current_state: task.current_state.to_string(),
        ..Default::default()
    }
}

/// Builds the command that restarts a task's lease.
pub fn extend_command(task: &Task) -> Command {
    let extend = Extend {
        target: Some(lease_target(task)),
        ..Default::default()
    };
    Command {
        kind: Some(Kind::Extend(extend)),
        ..Default::default()
    }
}

/// Builds the command that reports on a handler in its worker's place.
pub fn report_command(task: &Task, report: HandlerReport) -> Command {
    let extend = Extend {
        target: Some(Target {
            handler: Some(report),
            ..lease_target(task)
        }),
        only_handler: true,
        ..Default::default()
    };
    Command {
        kind: Some(Kind::Extend(extend)),
        ..Default::default()
    }
}

/// Builds the command that releases a task that the worker never received.
pub fn release_command(task: &Task) -> Command {
    let release = Release {
        target: Some(lease_target(task)),
        is_undelivered: true,
        ..Default::default()
    };
    Command {
        kind: Some(Kind::Release(release)),
        ..Default::default()
    }
}

/// Builds the command that takes a reserved task back, unless its start is committed first.
pub fn revoke_command(task: &Task) -> Command {
    let mut command = release_command(task);
    if let Some(Kind::Release(release)) = &mut command.kind {
        release.only_if_reserved = true;
    }
    command
}

/// The task whose lease a command may end.
fn ending_lease(command: &Command) -> Option<Uuid> {
    let target: Option<&Target> = match command.kind.as_ref()? {
        Kind::Complete(complete) => complete.target.as_ref(),
        Kind::Fail(fail) => fail.target.as_ref(),
        Kind::Release(release) => release.target.as_ref(),
        Kind::Suspend(suspend) if !suspend.keeps_lease => suspend.target.as_ref(),
        Kind::Cancel(cancel) => cancel.target.as_ref(),
        Kind::Update(update) => update.target.as_ref(),
        _ => None,
    };
    Uuid::from_slice(&target?.uuid).ok()
}

/// The run time that a command reports with the outcome of a handler.
pub fn run_time(command: &Command) -> Option<Duration> {
    let target = match command.kind.as_ref()? {
        Kind::Complete(complete) => &complete.target,
        Kind::Fail(fail) => &fail.target,
        Kind::Suspend(suspend) => &suspend.target,
        Kind::Update(update) => &update.target,
        _ => return None,
    };
    Some(Duration::from_nanos(
        target.as_ref()?.handler?.run_time_ns.unsigned_abs(),
    ))
}

impl PendingOperation {
    /// The warnings for the worker's log.
    pub fn warnings(&self, node: &Node, outcome: &Outcome) -> Vec<String> {
        let mut warnings = self.warnings.clone();
        warnings.extend(self.update.iter().flat_map(|it| it.for_outcome(outcome)));
        if let Some(paused) = &self.paused_limits {
            warnings.extend(limit_warnings(node, outcome, paused));
        }
        warnings.extend(self.keyed_submits.warnings(node, outcome));
        let task = self.may_postpone;
        warnings.extend(task.and_then(|uuid| postponed_cancel::warning(node, uuid)));
        warnings
    }

    /// Builds the response for the operation's outcome.
    pub fn to_response(&self, outcome: Outcome) -> WorkAnswer {
        let uuid = |row: Option<TaskRow>| row.map(|row| row.uuid.to_string()).unwrap_or_default();
        let id = self.id;
        let is_canceling = matches!(&outcome, Outcome::Task(Some(TaskRow::Live(task))) if task.extras.cancellation.is_canceling());
        let is_reserved = matches!(&outcome, Outcome::Task(Some(task)) if task.is_reserved());
        let uuid = match outcome {
            Outcome::Task(None)
            | Outcome::Completed { task: None, .. }
            | Outcome::Step { step: None, .. } => {
                let status = Status::not_found("no matching task");
                return error_response(id, &Reason::TaskNotFound.attach(status));
            }
            Outcome::Step {
                step: Some(step), ..
            } => {
                return WorkAnswer {
                    id,
                    steps: vec![step_to_proto(*step)],
                    ..Default::default()
                };
            }
            Outcome::Suspension { task, steps } => {
                let steps = steps.into_iter().map(step_to_proto).collect();
                return WorkAnswer {
                    id,
                    steps,
                    suspended: !task.is_in_flight(),
                    ..Default::default()
                };
            }
            Outcome::Task(Some(task)) if self.returns_state => {
                return WorkAnswer {
                    id,
                    state: task.current_state.to_string(),
                    ..Default::default()
                };
            }
            Outcome::Task(task) if self.is_submit => uuid(task),
            Outcome::Held(task) => uuid(Some(task)),
            Outcome::Task(_) => String::new(),
            Outcome::Completed { next_task, .. } => uuid(next_task),
            Outcome::Refused(refusal) => return error_response(id, &to_status(refusal)),
            _ => return error_response(id, &unexpected_outcome()),
        };
        WorkAnswer {
            id,
            uuid,
            is_canceling,
            is_reserved,
            ..Default::default()
        }
    }

    /// Builds the response for an operation that failed without an outcome.
    pub fn to_error_response(&self, error: &NodeError) -> WorkAnswer {
        error_response(self.id, &to_status(error.clone()))
    }
}

/// Builds the response for a rejected operation.
pub fn error_response(id: i64, status: &Status) -> WorkAnswer {
    debug_assert_ne!(status.code(), Code::Ok);
    WorkAnswer {
        id,
        code: status.code().into(),
        message: short_message(status),
        reason: reason_of(status).to_owned(),
        ..Default::default()
    }
}
