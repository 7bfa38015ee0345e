//! `DeleteTaskLogs`.

use tonic::Status;

use crate::access::RoleScope;
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate;
use crate::api::request::authorization::OPERATE;
use crate::api::request::backend::Backend;
use crate::api::request::command_context::CommandContext;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::{DeleteTaskLogsRequest, DeleteTaskLogsResponse};
use crate::queue::base::lookup;
use crate::read::task_logs;
use crate::store::View;

pub async fn delete(
    backend: &Backend,
    request: DeleteTaskLogsRequest,
    context: CommandContext,
) -> Result<(DeleteTaskLogsResponse, i64), Status> {
    let (namespaces, prefix) = select(backend, &request, &context).await?;
    let mut deleted = 0;
    for namespace in namespaces {
        let attempts = backend.node.delete_logs(&namespace, &prefix).await;
        deleted += saturating_i64(attempts.map_err(to_status)?);
    }
    Ok((DeleteTaskLogsResponse { deleted }, deleted))
}

/// The namespaces and the key prefix of the logs. The read also brings this node up to date with earlier writes.
async fn select(
    backend: &Backend,
    request: &DeleteTaskLogsRequest,
    context: &CommandContext,
) -> Result<(Vec<String>, String), Status> {
    if request.uuid.is_empty() == request.queue.is_empty() {
        return Err(Status::invalid_argument(
            "uuid: set either this field or queue",
        ));
    }
    if request.uuid.is_empty() {
        validate::name("queue", &request.queue)?;
        backend.node.read(|_| Ok(())).await.map_err(to_status)?;
        return Ok((vec![task_logs::namespace(&request.queue)], String::new()));
    }
    let uuid = validate::uuid("uuid", &request.uuid)?;
    let caller = context.caller.as_ref();
    let read = |view: &dyn View| {
        // The task may not have existed when the call was authorized.
        let task = lookup::find_by_uuid(view, uuid)?.filter(|task| {
            caller.is_some_and(|caller| caller.has_role(OPERATE, RoleScope::Queue(&task.queue)))
        });
        Ok(task.map(|task| {
            (
                task_logs::namespaces_of(view, &task),
                task_logs::key_prefix(&task),
            )
        }))
    };
    let found = backend.node.read(read).await.map_err(to_status)?;
    found.ok_or_else(|| Status::not_found(format!("task {uuid} not found")))
}
