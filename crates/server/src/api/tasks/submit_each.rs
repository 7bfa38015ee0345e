//! `SubmitEach`: independent submits that share one message and one log entry.

use std::iter::zip;
use std::pin::pin;

use tonic::{Request, Response, Status};

use super::submit::submit_response;
use crate::api::convert::key_warnings::KeyedSubmits;
use crate::api::convert::response_budget::{Detail, ResponseBudget};
use crate::api::convert::validate;
use crate::api::request::authorization::AuthorizedCall;
use crate::api::request::backend::Backend;
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::CommandContext;
use crate::api::request::idempotency;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::reason::reason_of;
use crate::api::wire::status::{short_message, to_status, unexpected_outcome};
use crate::node::WaitTime;
use crate::proto::durable::{Command, command::Kind};
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;

pub async fn submit(
    backend: &Backend,
    request: Request<SubmitEachRequest>,
    call: &CallRunner,
) -> Result<Response<SubmitEachResponse>, Status> {
    let (metadata, extensions, request) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let work = pin!(async {
        let pass = call.authorize(&origin, &request).await?;
        validate::batch("submits", request.submits.len())?;
        let mut commands = Vec::with_capacity(request.submits.len());
        let mut checks = Vec::with_capacity(request.submits.len());
        for submit in request.submits {
            let command = to_command(backend, &pass, submit).await;
            checks.push(command.map(|command| commands.push(command)));
        }
        for status in checks.iter().filter_map(|check| check.as_ref().err()) {
            let permits = &backend.permits;
            permits.record_rejection(call.method(), &origin, status);
        }
        let budget = ResponseBudget::of_call(&origin.metadata, backend.max_message);
        let budget = budget.less_errors(checks.len() - commands.len());
        let mut responses = execute(backend, commands, budget).await?.into_iter();
        let mut next = || {
            responses
                .next()
                .unwrap_or_else(|| Err(unexpected_outcome()))
        };
        let results = checks
            .into_iter()
            .map(|check| to_result(check.and_then(|()| next())))
            .collect();
        Ok(SubmitEachResponse { results })
    });
    call.run(&origin.metadata, &WaitTime::default(), work).await
}

/// Authorizes, validates and translates one submit. Its key is that of `SubmitTask`, so either call can retry the other.
async fn to_command(
    backend: &Backend,
    pass: &AuthorizedCall,
    KeyedSubmit { task, key }: KeyedSubmit,
) -> Result<Command, Status> {
    let task = task.ok_or_else(|| Status::invalid_argument("task: is required"))?;
    let caller = pass.caller();
    let seen = backend.permits.authorize_caller(caller, &task).await?;
    let window = backend.idempotency_window;
    let parse_key = || idempotency::parse_key(key.as_bytes(), "SubmitTask", &task, window);
    let key = (!key.is_empty()).then(parse_key).transpose()?;
    let context = CommandContext {
        key: key.map(|key| idempotency::scope_to_caller(key, caller)),
        seen,
        ..CommandContext::default()
    };
    let mut kind = Kind::Submit(backend.translator.submit(task, backend.uuid_generator())?);
    Ok(Command {
        key: context.bind(&mut kind),
        kind: Some(kind),
        audit_record: None,
    })
}

/// Proposes the commands together, and returns a response for each.
async fn execute(
    backend: &Backend,
    commands: Vec<Command>,
    budget: ResponseBudget,
) -> Result<Vec<Result<SubmitTaskResponse, Status>>, Status> {
    if commands.is_empty() {
        return Ok(Vec::new());
    }
    validate::dependency_count(commands.iter().filter_map(|command| match &command.kind {
        Some(Kind::Submit(submit)) => Some(submit),
        _ => None,
    }))?;
    let kinds = commands.iter().flat_map(|command| &command.kind);
    let keyed: Vec<_> = kinds.map(KeyedSubmits::of).collect();
    let outcomes = backend.node.execute_all(&commands);
    drop(commands);
    let outcomes = outcomes.await.map_err(to_status)?;
    let warnings: Vec<_> = zip(&keyed, &outcomes)
        .map(|(keyed, outcome)| keyed.warnings(&backend.node, outcome))
        .collect();
    let rejected = outcomes
        .iter()
        .filter(|outcome| matches!(outcome, Outcome::Refused(_)));
    let budget = budget.less_errors(rejected.count());
    let budget = budget.less_warnings(warnings.iter().flatten());
    let detail = match budget.detail(&outcomes) {
        Detail::Identity => Detail::Identity,
        Detail::PayloadsUpTo(_) => Detail::NO_PAYLOADS,
    };
    let respond = |(outcome, warnings)| submit_response(outcome, warnings, detail);
    Ok(zip(outcomes, warnings).map(respond).collect())
}

/// The results of this call never contain a payload, so they don't flag its absence.
fn to_result(response: Result<SubmitTaskResponse, Status>) -> SubmitResult {
    match response {
        Ok(SubmitTaskResponse {
            task,
            existing,
            warnings,
        }) => SubmitResult {
            task: task.map(|task| Task {
                payload_omitted: false,
                ..task
            }),
            existing,
            warnings,
            ..SubmitResult::default()
        },
        Err(status) => SubmitResult {
            code: status.code().into(),
            message: short_message(&status),
            reason: reason_of(&status).to_owned(),
            ..SubmitResult::default()
        },
    }
}
