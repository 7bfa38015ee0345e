//! Checks that the cluster can limit a single stage.

use corndogs_console::CommandError;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::proto::v1alpha1::{Limit, ListTasksRequest, TaskFilter};

/// Fails if the limit has a stage and the cluster may have a 0.7.0 node, which would ignore it and limit the whole queue.
pub async fn check_stage_support(client: &ClientFlags, limit: &Limit) -> Result<(), CommandError> {
    if limit.stage.is_empty() {
        return Ok(());
    }
    let request = ListTasksRequest {
        filter: Some(TaskFilter {
            queue: limit.queues.first().cloned().unwrap_or_default(),
            uuids: vec![uuid::Uuid::nil().to_string()],
            ..TaskFilter::default()
        }),
        ..ListTasksRequest::default()
    };
    let page = client.read(request, TaskService::list_tasks).await?;
    // Nodes report this capability from cluster version 11 on.
    match page.capabilities.iter().any(|name| name == "strict_bulk") {
        true => Ok(()),
        false => Err(CommandError::Failed(
            "a limit with a stage requires cluster version 11; nothing was done\nhint: finish the upgrade of all nodes"
                .to_owned(),
        )),
    }
}
