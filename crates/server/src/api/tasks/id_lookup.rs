//! `FindTasks`: finds tasks by the ids that their framework gave them.

use std::sync::Arc;

use tonic::Status;
use uuid::Uuid;

use crate::access::{Caller, RoleScope};
use crate::api::convert::validate;
use crate::api::request::authorization::{INSPECT, READ};
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::proto::v1alpha1::{FindTasksRequest, FindTasksResponse, FoundTask};
use crate::queue::TaskRow;
use crate::queue::base::lookup;
use crate::read::indexed;
use crate::store::rows::{Direction, Label};
use crate::store::{StoreError, View};

/// An application can reuse an id, or route one message to several queues.
const TASKS_PER_ID: usize = 32;

pub async fn find(
    backend: &Backend,
    request: FindTasksRequest,
    caller: Arc<Caller>,
) -> Result<FindTasksResponse, Status> {
    request
        .ids
        .iter()
        .try_for_each(|id| validate::name("ids", id))?;
    // Ids can be guessed, so they reveal no more than unique keys do.
    let is_visible = |row: &&TaskRow| {
        let roles = if row.is_archived() { READ } else { INSPECT };
        caller.has_role(roles, RoleScope::Queue(&row.queue))
    };
    backend.node.read(|_| Ok(())).await.map_err(to_status)?;
    let mut tasks = Vec::new();
    for id in request.ids {
        let rows = backend
            .node
            .read_local(|view| with_id(view, &id))
            .map_err(to_status)?;
        tasks.extend(rows.iter().filter(is_visible).map(|row| FoundTask {
            id: id.clone(),
            uuid: row.uuid.to_string(),
            queue: row.queue.to_string(),
            status: row.status(row.is_archived()).name().to_owned(),
        }));
        // The workers of a task's first queue must keep its records, wherever it has been moved.
        let moved = rows.iter().filter(|row| {
            let first = row.extras.first_queue.as_ref();
            !row.is_archived()
                && !is_visible(row)
                && first.is_some_and(|queue| caller.has_role(INSPECT, RoleScope::Queue(queue)))
        });
        tasks.extend(moved.map(|row| FoundTask {
            id: id.clone(),
            status: row.status(false).name().to_owned(),
            ..FoundTask::default()
        }));
        tokio::task::coop::consume_budget().await;
    }
    Ok(FindTasksResponse { tasks })
}

fn with_id(view: &dyn View, id: &str) -> Result<Vec<TaskRow>, StoreError> {
    let (mut rows, mut next) = (Vec::new(), Some(None));
    while let Some(after) = next.filter(|_| rows.len() < TASKS_PER_ID) {
        let page = indexed::read_page(
            view,
            Label::Id(id),
            after,
            Direction::Backward,
            TASKS_PER_ID,
        )?;
        rows.extend(page.rows);
        next = page.resume.map(Some);
    }
    rows.truncate(TASKS_PER_ID);
    if let Ok(uuid) = Uuid::try_parse(id) {
        rows.extend(
            lookup::find_by_uuid(view, uuid)?.filter(|row| row.extras.framework_id().is_none()),
        );
    }
    Ok(rows)
}
