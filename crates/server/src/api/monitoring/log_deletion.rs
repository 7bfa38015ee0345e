//! `DeleteTaskLogs`, which also erases errors, because they quote the same output.

use tonic::Status;
use uuid::Uuid;

use super::incidents::erasure;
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
use crate::version;

/// A task, or a whole queue.
struct Selection {
    /// The namespaces and the key prefix of the logs.
    namespaces: Vec<String>,
    prefix: String,
    queue: String,
    uuid: Option<Uuid>,
    /// The queue from which the task was moved, whose incidents can quote it too.
    first_queue: Option<String>,
}

pub async fn delete(
    backend: &Backend,
    request: DeleteTaskLogsRequest,
    context: CommandContext,
) -> Result<(DeleteTaskLogsResponse, i64), Status> {
    let (node, selection) = (&backend.node, select(backend, &request, &context).await?);
    let mut deleted = 0;
    for namespace in &selection.namespaces {
        let attempts = node.delete_logs(namespace, &selection.prefix).await;
        deleted += saturating_i64(attempts.map_err(to_status)?);
    }
    let erased = node.erase_errors(&selection.queue, selection.uuid).await;
    let erased = saturating_i64(erased.map_err(to_status)?);
    let queues = selection.first_queue.into_iter().chain([selection.queue]);
    if node.has(version::ERROR_DELETION) {
        erasure::erase_errors(backend, &Vec::from_iter(queues)).await?;
    }
    let response = DeleteTaskLogsResponse { deleted, erased };
    Ok((response, deleted.max(erased)))
}

/// The read also brings this node up to date with earlier writes.
async fn select(
    backend: &Backend,
    request: &DeleteTaskLogsRequest,
    context: &CommandContext,
) -> Result<Selection, Status> {
    if request.uuid.is_empty() == request.queue.is_empty() {
        return Err(Status::invalid_argument(
            "uuid: set either this field or queue",
        ));
    }
    if request.uuid.is_empty() {
        validate::name("queue", &request.queue)?;
        backend.node.read(|_| Ok(())).await.map_err(to_status)?;
        return Ok(Selection {
            namespaces: vec![task_logs::namespace(&request.queue)],
            prefix: String::new(),
            queue: request.queue.clone(),
            uuid: None,
            first_queue: None,
        });
    }
    let uuid = validate::uuid("uuid", &request.uuid)?;
    let caller = context.caller.as_ref();
    let read = |view: &dyn View| {
        // The task may not have existed when the call was authorized.
        let task = lookup::find_by_uuid(view, uuid)?.filter(|task| {
            caller.is_some_and(|caller| caller.has_role(OPERATE, RoleScope::Queue(&task.queue)))
        });
        Ok(task.map(|task| Selection {
            namespaces: task_logs::namespaces_of(view, &task),
            prefix: task_logs::key_prefix(&task),
            queue: task.queue.to_string(),
            uuid: Some(uuid),
            first_queue: task.extras.first_queue.as_deref().map(str::to_owned),
        }))
    };
    let found = backend.node.read(read).await.map_err(to_status)?;
    found.ok_or_else(|| Status::not_found(format!("task {uuid} not found")))
}
