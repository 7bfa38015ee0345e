//! Checks that the cluster supports the limits and settings of a stage.

use corndogs_console::CommandError;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::proto::v1alpha1::{Limit, ListTasksRequest, TaskFilter};

/// Fails if the limit has a stage and the cluster may have a 0.7.0 node, which would ignore it and limit the whole queue.
pub async fn check_stage_support(client: &ClientFlags, limit: &Limit) -> Result<(), CommandError> {
    if limit.stage.is_empty() {
        return Ok(());
    }
    let queue = limit.queues.first().map_or("", String::as_str);
    require_stages(client, queue, "a limit with a stage").await
}

/// Fails if the cluster may have a 0.7.0 node, which would report success without changing the stage.
pub async fn check_stage_settings(client: &ClientFlags, queue: &str) -> Result<(), CommandError> {
    require_stages(client, queue, "a setting of a stage").await
}

async fn require_stages(client: &ClientFlags, queue: &str, what: &str) -> Result<(), CommandError> {
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            queue: queue.to_owned(),
            uuids: vec![uuid::Uuid::nil().to_string()],
            ..TaskFilter::default()
        }),
        ..ListTasksRequest::default()
    };
    let page = client.read(request, TaskService::list_tasks).await?;
    // Nodes report this capability from cluster version 11 on.
    match page.capabilities.iter().any(|name| name == "strict_bulk") {
        true => Ok(()),
        false => Err(CommandError::Failed(format!(
            "{what} requires cluster version 11; nothing was done\nhint: finish the upgrade of all nodes"
        ))),
    }
}
