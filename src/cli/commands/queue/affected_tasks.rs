//! Reads and counts the tasks that a change would affect.

use corndogs_console::CommandError;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::proto::v1alpha1::{
    GetQueueRequest, GetQueueResponse, ListTasksRequest, ListedTask, TaskFilter,
};

/// The largest page of tasks, groups or keys.
pub const PAGE_SIZE: i32 = 1000;
/// After this many pages of tasks, a count is a lower bound.
const MAX_PAGES: usize = 10;

/// Returns the matching tasks, and whether there may be more.
pub async fn list_tasks(
    client: &ClientFlags,
    filter: TaskFilter,
) -> Result<(Vec<ListedTask>, bool), CommandError> {
    let mut request = ListTasksRequest {
        filter: Some(filter),
        page_size: PAGE_SIZE,
        ..ListTasksRequest::default()
    };
    let mut tasks = Vec::new();
    for _ in 0..MAX_PAGES {
        let page = client
            .read(request.clone(), TaskService::list_tasks)
            .await?;
        tasks.extend(page.tasks);
        if page.next_page_token.is_empty() {
            return Ok((tasks, false));
        }
        request.page_token = page.next_page_token;
    }
    Ok((tasks, true))
}

pub async fn get_queue(
    client: &ClientFlags,
    queue: &str,
    max_groups: i32,
) -> Result<GetQueueResponse, CommandError> {
    let request = GetQueueRequest {
        queue: queue.to_owned(),
        max_groups,
        largest_first: true,
        ..GetQueueRequest::default()
    };
    client.read(request, TaskService::get_queue).await
}

/// A timestamp before the server's time, from which this machine's clock may differ.
pub fn ago(queue: &GetQueueResponse, seconds: i64) -> i64 {
    let length_ns = seconds.saturating_mul(1_000_000_000);
    queue.read_at.saturating_sub(length_ns).max(1)
}

pub fn count(tasks: usize, has_more: bool, kind: &str) -> Option<String> {
    match (tasks, has_more) {
        (0, false) => None,
        (0, true) => Some(format!("an unknown number of {kind} tasks")),
        (1, false) => Some(format!("1 {kind} task")),
        (_, false) => Some(format!("{tasks} {kind} tasks")),
        (_, true) => Some(format!("at least {tasks} {kind} tasks")),
    }
}
