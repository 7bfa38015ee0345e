//! `CancelRun`: cancels a run in the queues that the caller is authorized for.

use std::collections::BTreeSet;

use tonic::Status;

use super::get_run::validate_run_name;
use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::request::authorization::CANCEL;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::{to_status, unexpected_outcome};
use crate::node::Node;
use crate::proto::durable::{self, Filter, bulk::Act, command::Kind};
use crate::proto::v1alpha1 as api;
use crate::queue::Outcome;
use crate::store::View;
use crate::store::run_counts::RunCounts;
use crate::version;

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
    let count = node.read(|view| {
        let counts = view
            .counts()
            .runs()
            .get(&request.run)
            .filter(|_| !request.undo);
        let lanes = counts.into_iter().flat_map(RunCounts::lanes);
        let own = lanes.filter(|(queue, ..)| {
            caller
                .as_ref()
                .is_none_or(|caller| caller.has_role(CANCEL, RoleScope::Queue(queue)))
        });
        Ok(own.map(|(.., count)| count.live).sum())
    });
    let tasks = saturating_i64(count.await.map_err(to_status)?);
    let is_limited = caller.filter(|caller| !caller.has_role(CANCEL, RoleScope::AllQueues));
    if let Some(caller) = is_limited.filter(|_| !request.undo) {
        let has_scopes = node.read(|view| Ok(view.has(version::RUN_SCOPES))).await;
        if !has_scopes.map_err(to_status)? {
            return cancel_current_tasks(node, &request.run, &caller, terms.operator, tasks).await;
        }
    }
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

/// The fallback while some nodes may run an older version, which can only cancel a run as a whole. Cancels the run's
/// current tasks in the caller's queues.
async fn cancel_current_tasks(
    node: &Node,
    run: &str,
    caller: &Caller,
    operator: String,
    tasks: i64,
) -> Result<(api::CancelRunResponse, i64), Status> {
    let queues = |view: &dyn View| {
        let counts = view.counts().runs().get(run);
        let lines = counts.into_iter().flat_map(RunCounts::lanes);
        Ok(lines.map(|(queue, ..)| queue.to_owned()).collect())
    };
    let queues: BTreeSet<String> = node.read_local(queues).map_err(to_status)?;
    let is_own = |queue: &String| caller.has_role(CANCEL, RoleScope::Queue(queue));
    let (own, others): (Vec<String>, Vec<String>) = queues.into_iter().partition(is_own);
    let response = api::CancelRunResponse {
        tasks,
        is_known: !own.is_empty(),
        others_left: !others.is_empty(),
    };
    for queue in own {
        let filter = Filter {
            queue,
            run: run.to_owned(),
            ..Filter::default()
        };
        let bulk = durable::Bulk {
            filter: Some(filter),
            include_in_flight: true,
            act: Some(Act::Cancel(durable::CancelAll::default())),
            operator: operator.clone(),
            ..durable::Bulk::default()
        };
        node.bulk(bulk, None.into()).await.map_err(to_status)?;
    }
    Ok((response, response.is_known.into()))
}
