//! Tells a worker whether its queue's time limit has ended an attempt.

use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::request::authorization::WORK;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;

/// That limit in seconds, or 0. The node must have applied the entry in which the lease was found to be lost.
pub fn exceeded_time_limit_s(
    backend: &Backend,
    caller: Option<&Caller>,
    uuid: Uuid,
    attempt: i64,
) -> Result<i64, Status> {
    let task = backend.node.read_local(|view| view.live(uuid));
    let task = task.map_err(to_status)?.filter(|task| {
        caller.is_some_and(|caller| caller.has_role(WORK, RoleScope::Queue(&task.queue)))
    });
    Ok(task.map_or(0, |task| task.extras.exceeded_time_limit_s(attempt)))
}
