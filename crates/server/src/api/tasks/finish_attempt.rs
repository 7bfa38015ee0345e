//! `FinishAttempt`: the outcome of an attempt, with the tasks and records that depend on it.

use std::collections::BTreeSet;

use tonic::Status;

use super::celery::control;
use crate::api::convert::limit_warnings::limit_warnings;
use crate::api::convert::validate::{self, CheckResult};
use crate::api::convert::{failures, records};
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::entry_counts::MAX_BATCH_TASKS;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::proto::durable::{Cancel, Complete, Effects, Fail, command::Kind};
use crate::proto::v1alpha1::{FinishAttemptRequest, FinishAttemptResponse};
use crate::queue::Outcome;

pub async fn finish(
    backend: &Backend,
    mut request: FinishAttemptRequest,
    context: CommandContext,
) -> Result<FinishAttemptResponse, Status> {
    let effects = take_effects(backend, &mut request)?;
    effects
        .records
        .iter()
        .try_for_each(|writes| backend.admit_records(writes))?;
    let mut warnings = Vec::new();
    let command = to_command(backend, request, Box::new(effects), &mut warnings)?;
    let outcome = backend.execute(command, context).await?;
    warnings.extend(limit_warnings(&backend.node, &outcome, &[]));
    match outcome {
        Outcome::Task(task) | Outcome::Completed { task, .. } => Ok(FinishAttemptResponse {
            is_finished: task.is_some(),
            warnings,
        }),
        Outcome::Refused(rejection) => Err(to_status(rejection)),
        _ => Err(unexpected_outcome()),
    }
}

fn take_effects(backend: &Backend, request: &mut FinishAttemptRequest) -> CheckResult<Effects> {
    let mut effects = Effects {
        exceeds_max_waiting: request.exceeds_max_waiting,
        ..Effects::default()
    };
    for (number, task) in request.tasks.drain(..).enumerate() {
        let field = || format!("tasks[{number}]");
        if !task.uuid.is_empty()
            || !task.after.is_empty()
            || !task.before.is_empty()
            || task.unique_mode != 0
        {
            return validate::invalid(&field(), "cannot have uuid, after, before or unique_mode");
        }
        let submit = backend.translator.submit(task, backend.uuid_generator());
        effects
            .tasks
            .push(submit.map_err(|invalid| invalid.nested_in(&field()))?);
    }

    let namespaces: BTreeSet<_> = request
        .records
        .iter()
        .map(|batch| &batch.namespace)
        .collect();
    let writes: usize = request.records.iter().map(|batch| batch.writes.len()).sum();
    if namespaces.len() < request.records.len() || writes > MAX_BATCH_TASKS {
        return validate::invalid(
            "records",
            format!("must have distinct namespaces, and at most {MAX_BATCH_TASKS} writes in total"),
        );
    }
    for batch in request.records.drain(..) {
        if control::audit_subject(&batch).is_some() {
            let why = "cannot contain commands that change Celery's workers; use WriteRecords, which audits them";
            return validate::invalid("records", why);
        }
        let writes = records::translate(batch, backend.translator.max_payload_bytes);
        effects
            .records
            .push(writes.map_err(|invalid| invalid.nested_in("records"))?);
    }
    Ok(effects)
}

fn to_command(
    backend: &Backend,
    request: FinishAttemptRequest,
    mut effects: Box<Effects>,
    warnings: &mut Vec<String>,
) -> CheckResult<Kind> {
    let translator = &backend.translator;
    match (request.complete, request.fail, request.cancel) {
        (Some(complete), None, None) if complete.attempt > 0 => {
            if complete.next_task.is_some() || !complete.further_tasks.is_empty() {
                return validate::invalid(
                    "complete",
                    "cannot have next_task or further_tasks; use tasks",
                );
            }
            Ok(Kind::Complete(Complete {
                further_tasks: std::mem::take(&mut effects.tasks),
                effects: Some(effects),
                ..translator.complete(complete, backend.uuid_generator())?
            }))
        }
        (None, Some(fail), None) if fail.attempt > 0 => Ok(Kind::Fail(Fail {
            effects: Some(effects),
            ..failures::translate_fail(fail, translator.max_payload_bytes, warnings)?
        })),
        (None, None, Some(cancel)) if cancel.attempt > 0 => Ok(Kind::Cancel(Cancel {
            effects: Some(effects),
            force: true,
            ..translator.cancel(cancel)?
        })),
        _ => validate::invalid(
            "complete, fail, cancel",
            "exactly one is required, with its attempt",
        ),
    }
}
