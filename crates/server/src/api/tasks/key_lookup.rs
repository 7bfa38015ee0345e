//! Finds the task that `GetTask` returns for a unique key.

use tonic::Status;
use uuid::Uuid;

use crate::access::RoleScope;
use crate::api::convert::validate;
use crate::api::request::authorization::{READ, WaitingCaller};
use crate::api::wire::status::to_status;
use crate::node::Node;
use crate::proto::v1alpha1::GetTaskRequest;
use crate::queue::TaskRow;
use crate::queue::rules::unique_keys::named_task;
use crate::read::indexed;
use crate::store::View;
use crate::store::rows::{Direction, Label};

const PAGE_TASKS: usize = 32;
/// Bounds the search among the tasks that have the same key in other queues.
const MAX_PAGES: usize = 2000;

/// The uuid in the request, or else that of the task that its key names.
pub(super) async fn resolve(
    node: &Node,
    request: &GetTaskRequest,
    caller: &WaitingCaller,
) -> Result<Option<Uuid>, Status> {
    let (queue, key) = (&*request.queue, &*request.unique_key);
    if key.is_empty() {
        return Ok(Some(validate::uuid("uuid", &request.uuid)?));
    }
    if !request.uuid.is_empty() {
        return Ok(validate::invalid(
            "unique_key",
            "cannot be combined with uuid",
        )?);
    }
    validate::name("unique_key", key)?;
    validate::name("queue", queue)?;
    let found = find_by_key(node, queue, key, caller).await?;
    let named = found.map(|uuid| node.read_local(|view| named_task(view, uuid)));
    named.transpose().map_err(to_status)
}

/// The uuid of the key's holder, or else that of the newest task with the key.
async fn find_by_key(
    node: &Node,
    queue: &str,
    key: &str,
    caller: &WaitingCaller,
) -> Result<Option<Uuid>, Status> {
    let holder = node.read(|view| view.unique_key_holder(queue, key)).await;
    if let Some(holder) = holder.map_err(to_status)? {
        return Ok(Some(holder));
    }

    let mut after = None;
    for _ in 0..MAX_PAGES {
        let read = |view: &dyn View| {
            indexed::read_page(
                view,
                Label::Key(key),
                after,
                Direction::Backward,
                PAGE_TASKS,
            )
        };
        let mut page = node.read_local(read).map_err(to_status)?;
        page.rows
            .retain(|row| (queue.is_empty() || *row.queue == *queue) && caller.can_see(&row.queue));
        after = page.resume;
        match page.rows.iter().max_by_key(|row| (holds_key(row), row.seq)) {
            Some(newest) if queue.is_empty() && after.is_some() && !holds_key(newest) => {
                return match holder_in_any_queue(node, key, caller).await? {
                    None => authorize(newest, caller).map(Some),
                    holder => Ok(holder),
                };
            }
            None if after.is_some() => tokio::task::yield_now().await,
            found => return found.map(|row| authorize(row, caller)).transpose(),
        }
    }
    Err(Status::failed_precondition(
        "the search for this unique key was too long; list the tasks with the key instead",
    ))
}

/// Keys can be guessed, unlike uuids. A submit reveals only a key's holder, so its earlier tasks need the role for lists.
fn authorize(row: &TaskRow, caller: &WaitingCaller) -> Result<Uuid, Status> {
    if !holds_key(row) {
        caller
            .caller()?
            .require_role(READ, RoleScope::Queue(&row.queue))?;
    }
    Ok(row.uuid)
}

fn holds_key(row: &TaskRow) -> bool {
    matches!(row, TaskRow::Live(task) if task.unique_key().is_some())
}

async fn holder_in_any_queue(
    node: &Node,
    key: &str,
    caller: &WaitingCaller,
) -> Result<Option<Uuid>, Status> {
    let queues = |view: &dyn View| {
        Ok(view
            .counts()
            .queues()
            .iter()
            .map(|(queue, _)| queue.clone())
            .collect())
    };
    let queues: Vec<_> = node.read_local(queues).map_err(to_status)?;
    for queue in queues {
        let holder = node
            .read_local(|view| view.unique_key_holder(&queue, key))
            .map_err(to_status)?;
        if holder.is_some() && caller.can_see(&queue) {
            return Ok(holder);
        }
        tokio::task::coop::consume_budget().await;
    }
    Ok(None)
}
