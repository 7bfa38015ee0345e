//! `CancelRun`: cancels a run in the queues that the caller is authorized for.

use tonic::Status;

use super::get_run::validate_run_name;
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::request::authorization::CANCEL;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1 as api;
use crate::queue::Outcome;
use crate::store::run_counts::RunCounts;

/// Cancels a run in the queues on which the caller has the role, or undoes the cancellation. Also returns whether there
/// was anything to cancel.
///
/// # Errors
/// If the name is invalid, or the node cannot execute the command.
pub async fn cancel(
    backend: &Backend,
    request: api::CancelRunRequest,
    terms: CommandContext,
) -> Result<(api::CancelRunResponse, i64), Status> {
    let node = &backend.node;
    validate_run_name(&request.run)?;
    let caller = terms.caller.clone();
    let counts = node.read(|view| Ok(view.counts().runs().get(&request.run).cloned()));
    let counts = counts.await.map_err(to_status)?.filter(|_| !request.undo);
    let tasks = counts.map_or(0, |counts| count_cancelable(&counts, caller.as_deref()));
    let kind = Kind::CancelRun(durable::CancelRun {
        run: request.run,
        undo: request.undo,
        force: request.force,
        ..durable::CancelRun::default()
    });
    let (is_known, others_left) = match backend.execute(kind, terms).await? {
        Outcome::Run(run) => (run.is_some(), false),
        Outcome::CanceledRun {
            is_known,
            others_left,
        } => (is_known, others_left),
        Outcome::Refused(refusal) => return Err(to_status(refusal)),
        _ => return Err(unexpected_outcome()),
    };
    let response = api::CancelRunResponse {
        tasks,
        is_known,
        others_left,
    };
    Ok((response, is_known.into()))
}

fn count_cancelable(counts: &RunCounts, caller: Option<&Caller>) -> i64 {
    let own = counts.lanes().filter(|(queue, ..)| {
        caller.is_none_or(|caller| caller.has_role(CANCEL, RoleScope::Queue(queue)))
    });
    saturating_i64(own.map(|(.., count)| count.live).sum())
}
