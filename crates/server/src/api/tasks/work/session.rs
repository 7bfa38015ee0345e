//! Worker sessions. A session owns a worker's leases across reconnects.

use std::collections::BTreeSet;
use std::sync::Arc;

use tonic::Status;
use uuid::Uuid;

use super::leases::Leases;
use crate::access::{Caller, RoleScope};
use crate::api::convert::validate::{self, CheckResult};
use crate::api::request::authorization::WORK;
use crate::api::request::backend::Backend;
use crate::api::tasks::overruns::exceeded_time_limit_s;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::WorkLease;
use crate::store::lease_events::LeaseFeed;
use crate::store::reserved::SEPARATOR;
use crate::store::rows::{HandlerStage, Name, Task};

/// The number of lookups after which the stream yields to other work on this thread.
const LOOKUPS_PER_YIELD: usize = 1000;

/// Scopes a session name to its caller. A session that still holds tasks from before cluster version 2 keeps its
/// unscoped name.
pub fn scoped_name(backend: &Backend, caller: &Caller, session: String) -> Result<String, Status> {
    let may_work = |task: &Arc<Task>| caller.has_role(WORK, RoleScope::Queue(&task.queue));
    let held = backend.node.leases_of(&Name::from(session.as_str()));
    Ok(match held.map_err(to_status)?.iter().any(may_work) {
        true => session,
        false => format!("{}{SEPARATOR}{session}", caller.name().unwrap_or_default()),
    })
}

/// Takes over a session. `held` lists the tasks that the worker still holds.
pub async fn resume(
    backend: &Backend,
    caller: &Caller,
    (session, stream): (String, u64),
    held: &[WorkLease],
) -> Result<(Leases, LeaseFeed), Status> {
    let named = held
        .iter()
        .map(|lease| Ok((validate::uuid("hello.held", &lease.uuid)?, lease.attempt)));
    let named: BTreeSet<(Uuid, i64)> = named.collect::<CheckResult<_>>()?;
    let (held, news) = backend
        .node
        .take_over(&Name::from(session), stream)
        .await
        .map_err(to_status)?;
    let mut leases = Leases::default();
    let leased: BTreeSet<_> = held.iter().map(|task| (task.uuid, task.attempt)).collect();
    for (number, (uuid, attempt)) in named.iter().enumerate() {
        if number % LOOKUPS_PER_YIELD == LOOKUPS_PER_YIELD - 1 {
            tokio::task::yield_now().await;
        }
        match leased.contains(&(*uuid, *attempt))
            || leased_task(backend, *uuid, *attempt)?.is_some()
        {
            true => leases.resume(*uuid, *attempt),
            false => {
                let limit_s = exceeded_time_limit_s(backend, Some(caller), *uuid, *attempt)?;
                leases.mark_lost(*uuid, *attempt, limit_s);
            }
        }
    }
    for task in held {
        let is_allowed = caller.has_role(WORK, RoleScope::Queue(&task.queue));
        // The worker may have stopped the handler during an outage.
        let has_had_its_start =
            task.extras.handler.stage == HandlerStage::Running && task.max_lost_attempts() == 1;
        if is_allowed && !has_had_its_start && !named.contains(&(task.uuid, task.attempt)) {
            leases.redeliver(task);
        }
    }
    Ok((leases, news))
}

/// Reads a task, unless this attempt's lease has ended.
pub fn leased_task(
    backend: &Backend,
    uuid: Uuid,
    attempt: i64,
) -> Result<Option<Arc<Task>>, Status> {
    let task = backend
        .node
        .read_local(|view| view.live(uuid))
        .map_err(to_status)?;
    Ok(task.filter(|task| task.is_in_flight() && task.attempt == attempt))
}
