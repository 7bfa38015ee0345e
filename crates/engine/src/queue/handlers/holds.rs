//! Holds: a handler that outlives its attempt keeps its keys and its place in concurrency limits.
//!
//! A time limit, a cancellation or a requeue changes the task immediately, but cannot stop its code. The hold is a
//! document, because the task may be archived or claimed again. It ends when the worker reports the handler's end or
//! stops renewing it, or with a forced cancellation. There is at most one for each attempt that was running.
//!
//! A hold also keeps the retry away from that worker for a while, and from all workers after a queue's time limit, at which
//! the worker has yet to stop the handler. A task without keys has a hold only for this purpose.

use uuid::Uuid;

use crate::proto::durable::{HandlerState, Hold, Target, command::Kind};
use crate::queue::base::filter::matches_name;
use crate::queue::base::{document, lookup};
use crate::queue::limits::queue_limits;
use crate::queue::rules::skipped::holder_id;
use crate::store::keyed_limits::NS_PER_S;
use crate::store::reserved::HOLDS;
use crate::store::rows::HandlerStage;
use crate::store::{Change, View};
use crate::version;

/// A handler that never ends blocks other tasks for this long.
pub const MAX_HOLD_NS: i64 = 600 * NS_PER_S;

fn name(uuid: Uuid, attempt: i64) -> String {
    format!("{uuid}/{attempt}")
}

/// The uuid of the task in a hold's name.
pub fn task_of(name: &str) -> &str {
    name.split_once('/').map_or(name, |(uuid, _)| uuid)
}

/// The queue of a task that has a hold. The task itself may have been purged.
pub fn queue_of(view: &dyn View, uuid: Uuid) -> Option<String> {
    let (_, hold) = view.controls().holds().of_task(uuid).next()?;
    Some(hold.queue.clone())
}

/// How long an attempt has had its hold.
pub(super) fn age_ns(view: &impl View, uuid: Uuid, attempt: i64) -> Option<i64> {
    let hold = view.controls().holds().get(&name(uuid, attempt))?;
    Some(view.header().now.steady_ns.saturating_sub(hold.since_ns))
}

/// Ends a task's holds, for a forced cancellation. An empty name matches any queue.
pub(crate) fn end_all(view: &impl View, uuid: Uuid, queues: [&str; 2]) -> Vec<Change> {
    if !view.has(version::HOLD_ENDS) {
        return Vec::new();
    }
    let holds = view.controls().holds().of_task(uuid);
    holds
        .filter(|(_, hold)| queues.iter().all(|queue| matches_name(queue, &hold.queue)))
        .map(|(name, _)| document::replace(view, HOLDS, name.clone(), None))
        .collect()
}

/// The hold that a change makes necessary. After an expired lease, there is no worker to end one.
pub(crate) fn begun_by(view: &impl View, change: &Change) -> Option<Change> {
    let (before, after) = change.ended_lease()?;
    let may_run = matches!(
        after.extras.handler.stage,
        HandlerStage::Unreported | HandlerStage::Running
    );
    if !may_run || matches!(change, Change::TimeOut { .. }) {
        return None;
    }
    if matches!(change, Change::Cancel { .. })
        && after.extras.cancellation.is_forced
        && view.has(version::HOLD_ENDS)
    {
        return None;
    }
    let is_keyless =
        before.unique_key().is_none() && !queue_limits::has_concurrency_limit(view, before);
    let worker_id = match view.has(version::KEYLESS_HOLDS) {
        true => holder_id(&before.extras.session, &before.worker),
        false if is_keyless => return None,
        false => 0,
    };
    let hold = Hold {
        queue: before.queue.to_string(),
        group: before.extras.group.to_string(),
        unique_key: before.extras.unique_key.to_string(),
        costs: before
            .costs()
            .map(|costs| costs.most.clone())
            .unwrap_or_default(),
        worker: before.worker.to_string(),
        since_ns: view.header().now.steady_ns,
        expires_ns: 0,
        lease_ns: match before.timeout_s {
            0 => MAX_HOLD_NS,
            seconds => seconds.saturating_mul(NS_PER_S),
        },
        worker_id,
        is_keyless,
        stage: before.extras.limited_stage.to_string(),
        is_overrun: after.extras.exceeded_time_limit_s(before.attempt) > 0,
    };
    // A client may reuse the uuid of a task that was purged during its hold.
    let name = name(before.uuid, before.attempt);
    view.controls()
        .holds()
        .get(&name)
        .is_none()
        .then(|| renew(view, name, hold, 0))
}

fn renew(view: &impl View, name: String, hold: Hold, timeout_s: i64) -> Change {
    let duration_ns = match timeout_s {
        1.. if view.has(version::HOLD_ENDS) => timeout_s.saturating_mul(NS_PER_S),
        _ => hold.lease_ns,
    };
    let renewed_ns = view.header().now.steady_ns.saturating_add(duration_ns);
    let expires_ns = renewed_ns.min(hold.since_ns.saturating_add(MAX_HOLD_NS));
    document::write(view, HOLDS, name, &Hold { expires_ns, ..hold })
}

/// Renews or ends the hold that a worker's command reports on. This applies although the command finds no lease.
pub(crate) fn reported_by(view: &impl View, kind: Option<&Kind>) -> Option<Change> {
    let target = match kind? {
        Kind::Extend(extend) => return reported_in(view, extend.target.as_ref(), extend.timeout_s),
        Kind::Complete(complete) => &complete.target,
        Kind::Fail(fail) => &fail.target,
        Kind::Release(release) => &release.target,
        Kind::Suspend(suspend) => &suspend.target,
        Kind::Update(update) if view.has(version::STAGES) => &update.target,
        _ => return None,
    };
    reported_in(view, target.as_ref(), 0)
}

/// Like [`reported_by`], for one target. A timeout of 0 means the duration of the lease.
pub(crate) fn reported_in(
    view: &impl View,
    target: Option<&Target>,
    timeout_s: i64,
) -> Option<Change> {
    let holds = Some(view.controls().holds()).filter(|holds| !holds.is_empty())?;
    let (target, uuid) = lookup::parse_target(target).ok()?;
    let name = name(uuid, target.attempt);
    let hold = holds
        .get(&name)
        .filter(|hold| matches_name(&target.checked_queue, &hold.queue))?;
    match target.handler?.state() {
        HandlerState::Running => Some(renew(view, name, hold.clone(), timeout_s)),
        HandlerState::Ended => Some(document::replace(view, HOLDS, name, None)),
        HandlerState::Waiting | HandlerState::Starting => None,
    }
}

/// Ends up to `limit` expired holds.
pub(crate) fn end_expired(view: &impl View, limit: usize) -> Vec<Change> {
    let expired = view
        .controls()
        .holds()
        .expired(view.header().now.steady_ns)
        .take(limit);
    expired
        .map(|name| document::replace(view, HOLDS, name.clone(), None))
        .collect()
}
