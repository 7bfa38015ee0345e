//! Makes the calls of a bulk operation safe to repeat on another node.
//!
//! The server applies a call in steps, and stores its idempotency key only with the last one. After a failure between
//! steps, a repeated call would change a task twice if it matched again, such as a requeued task that is dead again.

use crate::cli::connection::client::{MutationFlags, TaskService};
use crate::proto::v1alpha1::{BulkTarget, ListCausesRequest};

/// Returns the cluster's time, for `narrow`. If the selection must not be narrowed, it forbids repeats instead.
pub async fn prepare(client: &MutationFlags, queue: &str, may_narrow: bool) -> Option<i64> {
    if may_narrow && client.client.can_fail_over() {
        let request = ListCausesRequest {
            queue: queue.to_owned(),
            only_dead: true,
            page_size: 1,
            ..ListCausesRequest::default()
        };
        if let Ok(found) = client.client.read(request, TaskService::list_causes).await {
            return Some(found.read_at);
        }
    }
    client.forbid_repeats();
    None
}

/// Excludes the tasks that have changed since the operation began.
pub fn narrow(mut target: Option<BulkTarget>, cutoff: Option<i64>) -> Option<BulkTarget> {
    if let Some((filter, cutoff)) = target
        .as_mut()
        .and_then(|it| it.filter.as_mut())
        .zip(cutoff)
        && (filter.updated_before == 0 || filter.updated_before > cutoff)
    {
        filter.updated_before = cutoff;
    }
    target
}
