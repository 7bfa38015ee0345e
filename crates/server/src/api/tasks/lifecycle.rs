//! Calls for the task lifecycle: claim, update, extend, fail, release, cancel and timeout sweeps. See also `submit` and
//! `completions`.

mod batches;

use std::pin::pin;
use std::sync::OnceLock;

use tonic::{Request, Response, Status};

use super::capabilities::{Capabilities, queues_of};
use super::claim_next::ClaimNext;
use super::{cancel_notices, overruns, worker_identity};
use crate::api::convert::limit_warnings::limit_warnings;
use crate::api::convert::response_budget::Detail;
use crate::api::convert::responses::{self, saturating_i64};
use crate::api::convert::update_warnings::UpdateWarnings;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::convert::{failures, translator};
use crate::api::request::authorization::AccessControlled;
use crate::api::request::backend::{Backend, row_from_outcome, task_from_outcome};
use crate::api::request::call_runner::CallRunner;
use crate::api::request::command_context::{self, CommandContext};
use crate::api::request::deliveries::Deliveries;
use crate::api::request::idempotency::IdempotentRequest;
use crate::api::request::origin::CallOrigin;
use crate::api::wire::deadline::max_wait;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::node::{ClaimCall, WaitTime, claim_in};
use crate::proto::durable::command::Kind;
use crate::proto::v1alpha1::*;
use crate::queue::Outcome;
pub use batches::claim_batch;

pub async fn claim(
    backend: &Backend,
    request: Request<GetNextTaskRequest>,
    call: &CallRunner,
) -> Result<Response<GetNextTaskResponse>, Status> {
    let wait_ms = request.get_ref().wait_ms;
    let read = |request| Ok(Kind::Claim(backend.translator.claim(request)?));
    let claimed = run_claim(
        backend,
        call,
        request,
        wait_ms,
        read,
        |outcome| match outcome {
            Some(Outcome::Task(row)) => row
                .as_ref()
                .map(responses::claimed_task_to_proto)
                .transpose(),
            Some(other) => task_from_outcome(other),
            None => Ok(None),
        },
    );
    Ok(claimed
        .await?
        .map(|(task, capabilities)| GetNextTaskResponse { task, capabilities }))
}

/// Executes the claim that `read` builds from the request, and waits for a task for as long as the request specifies.
/// Also returns the capabilities, if it claimed a task.
async fn run_claim<R: IdempotentRequest + AccessControlled + Clone + Send + Sync, T: Send>(
    backend: &Backend,
    call: &CallRunner,
    request: Request<R>,
    wait_ms: i64,
    read: impl FnOnce(R) -> CheckResult<Kind> + Send,
    answer: impl FnOnce(Option<Outcome>) -> Result<T, Status> + Send,
) -> Result<Response<(T, Vec<String>)>, Status> {
    let (metadata, extensions, request) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let (claim_call, deliveries) = (ClaimCall::default(), OnceLock::new());
    let waited = &claim_call.waited;
    let work = pin!(async {
        let pass = call.authorize(&origin, &request).await?;
        let key = call.command_context(&origin, &pass, &request)?.key;
        let asked = (wait_ms > 0).then(|| request.clone());
        let mut command = read(request)?;
        let _waits = pass.begin_claim(wait_ms)?;
        let is_batch = matches!(command, Kind::ClaimTasks(_));
        let claim = claim_in(&mut command).ok_or_else(unexpected_outcome)?;
        if is_batch {
            worker_identity::declare_reports(&origin, claim);
        }
        claim.worker_id = worker_identity::claimer_id(&origin, claim);
        let _connected = worker_identity::register(&backend.node, &origin, claim);
        let queues: Vec<String> = queues_of(claim).cloned().collect();

        let wait = max_wait(wait_ms, &origin.metadata);
        let claimed = backend.node.claim(command, key, wait, &claim_call);
        let claimed = match &asked {
            Some(asked) => {
                let permits = &backend.permits;
                let permitted = permits.while_authorized(&origin, asked, waited, claimed);
                permitted.await
            }
            None => Some(claimed.await),
        };
        let claimed = claimed.transpose().map_err(to_status)?;
        let mut outcome = claimed.map(|(outcome, memory)| {
            deliveries
                .get_or_init(|| Deliveries::track(backend.node.deliveries(), &outcome, memory));
            outcome
        });
        if let Some(outcome) = &mut outcome {
            load_claimed(backend, outcome).await?;
        }
        let capabilities = match outcome.as_ref().is_none_or(Outcome::is_empty) {
            true => Vec::new(),
            false => Capabilities::read(&backend.node, queues.iter()).names(),
        };
        Ok((answer(outcome)?, capabilities))
    });
    let mut response = call.run(&origin.metadata, waited, work).await?;
    claim_call.mark_delivered();
    if let Some(Some(deliveries)) = deliveries.get() {
        response.extensions_mut().insert(deliveries.clone());
    }
    Ok(response)
}

/// Loads the payloads of claimed tasks. A batch omits a task whose payload stays unreadable: that task is dead by now, or
/// its lease will expire.
async fn load_claimed(backend: &Backend, outcome: &mut Outcome) -> Result<(), Status> {
    let loaded = backend.node.load_payloads(outcome).await;
    if let (Err(_), Outcome::Tasks(rows)) = (&loaded, outcome) {
        rows.retain(|row| row.payload.blob().is_none());
        if !rows.is_empty() {
            return Ok(());
        }
    }
    loaded.map_err(to_status)
}

pub async fn update(
    backend: &Backend,
    request: Request<UpdateTaskRequest>,
    call: &CallRunner,
) -> Result<Response<UpdateTaskResponse>, Status> {
    let (metadata, extensions, mut request) = request.into_parts();
    let origin = CallOrigin::new(metadata, &extensions);
    let next = ClaimNext::new(backend, &origin);
    let work = pin!(async {
        let pass = call.authorize(&origin, &request).await?;
        let claim = request.claim_next.take();
        let terms = call.command_context(&origin, &pass, &request)?;
        let update = backend.translator.update(request)?;
        let (checks, reports_usage) = (UpdateWarnings::of(&update), !update.used.is_empty());
        let budget = terms.budget;
        let mut update = (Kind::Update(update), terms);
        backend.node.supply_kept_priority(&mut update.0);
        let (outcome, claimed) = next.execute(update, &pass, claim).await?;
        let mut warnings = checks.for_outcome(&outcome);
        if reports_usage {
            warnings.extend(limit_warnings(&backend.node, &outcome, &[]));
        }
        let detail = match claimed.as_ref() {
            None => Detail::COMPLETE,
            claimed => {
                let budget = budget.less_task(claimed).less_warnings(&warnings);
                budget.detail(std::slice::from_ref(&outcome))
            }
        };
        Ok(UpdateTaskResponse {
            warnings,
            task: backend.load_task(outcome, detail).await?,
            claimed_task: claimed.map(Box::new),
        })
    });
    let response = call
        .run(&origin.metadata, &WaitTime::default(), work)
        .await?;
    Ok(next.deliver(response))
}

pub async fn extend(
    backend: &Backend,
    request: Request<ExtendTaskRequest>,
    call: &CallRunner,
) -> Result<Response<ExtendTaskResponse>, Status> {
    let abandoned = worker_identity::origin_with_abandoned(&request);
    let work = |request, context| {
        if let Some(origin) = &abandoned {
            worker_identity::record_abandoned(&backend.node, origin);
        }
        extend_lease(backend, request, context)
    };
    call.run_write(request, work).await
}

async fn extend_lease(
    backend: &Backend,
    request: ExtendTaskRequest,
    terms: CommandContext,
) -> Result<ExtendTaskResponse, Status> {
    let detail = match request.omit_payload {
        true => Detail::NO_PAYLOADS,
        false => Detail::COMPLETE,
    };
    let (only_progress, attempt) = (request.only_progress, request.attempt);
    let (uuid, caller) = (validate::uuid("uuid", &request.uuid), terms.caller.clone());
    let mut extend = translator::translate_extend(request)?;
    let outcome = if only_progress {
        command_context::bind_target(&mut extend.target, &terms.seen);
        let reported = backend.node.report_progress(extend);
        reported.await.map_err(to_status)?
    } else {
        backend.node.attach_progress(&mut extend);
        backend.execute(Kind::Extend(extend), terms).await?
    };
    let task = backend.load_task(outcome, detail).await?;
    let exceeded_time_limit = match task {
        Some(_) => 0,
        None => overruns::exceeded_time_limit_s(backend, caller.as_deref(), uuid?, attempt)?,
    };
    Ok(ExtendTaskResponse {
        task,
        exceeded_time_limit,
    })
}

pub async fn fail(
    backend: &Backend,
    request: FailTaskRequest,
    terms: CommandContext,
) -> Result<(FailTaskResponse, i64), Status> {
    let mut warnings = Vec::new();
    let fail =
        failures::translate_fail(request, backend.translator.max_payload_bytes, &mut warnings)?;
    let paused = fail.pause_limits.clone();
    let outcome = backend.execute(Kind::Fail(fail), terms).await?;
    warnings.extend(limit_warnings(&backend.node, &outcome, &paused));
    let task = backend.load_task(outcome, Detail::COMPLETE).await?;
    let changed = task.is_some().into();
    Ok((FailTaskResponse { task, warnings }, changed))
}

pub async fn release(
    backend: &Backend,
    request: Request<ReleaseTaskRequest>,
    call: &CallRunner,
) -> Result<Response<ReleaseTaskResponse>, Status> {
    let origin = CallOrigin::new(request.metadata().clone(), request.extensions());
    let worker_id = worker_identity::instance_id(&origin);
    let work = |request, context| async move {
        let mut warnings = Vec::new();
        let release = failures::translate_release(request, worker_id, &mut warnings)?;
        let outcome = backend.execute(Kind::Release(release), context).await?;
        warnings.extend(limit_warnings(&backend.node, &outcome, &[]));
        let row = row_from_outcome(outcome)?;
        let task = row.as_ref().map(responses::task_without_payload);
        Ok(ReleaseTaskResponse { task, warnings })
    };
    call.run_write(request, work).await
}

pub async fn cancel(
    backend: &Backend,
    request: CancelTaskRequest,
    terms: CommandContext,
) -> Result<(CancelTaskResponse, i64), Status> {
    let cancel = backend.translator.cancel(request)?;
    let command = cancel_notices::attach(backend, cancel, &terms).await?;
    let task = backend.execute_for_task(command, terms).await?;
    let changed = task.is_some().into();
    Ok((CancelTaskResponse { task }, changed))
}

pub async fn sweep_timeouts(
    backend: &Backend,
    request: CleanUpTimedOutRequest,
    mut terms: CommandContext,
) -> Result<(CleanUpTimedOutResponse, i64), Status> {
    validate::not_negative("at_time", request.at_time)?;
    validate::name("queue", &request.queue)?;
    let node = &backend.node;
    let cleaned_up = node.sweep_timeouts(request.at_time, &request.queue, terms.take_envelope());
    match cleaned_up.await.map_err(to_status)? {
        Outcome::TimedOut { tasks, .. } => {
            let timed_out = saturating_i64(tasks);
            Ok((CleanUpTimedOutResponse { timed_out }, timed_out))
        }
        Outcome::Refused(refusal) => Err(to_status(refusal)),
        _ => Err(unexpected_outcome()),
    }
}
