//! The flags that reschedule tasks or move them to another queue, for one task and for many.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use corndogs_console::CommandError;

use crate::cli::connection::client::{MutationFlags, TaskService, unsupported_flag};
use crate::cli::flags::request_fields::parse_future_time;
use crate::proto::v1alpha1::{UpdateTasksRequest, UpdateTasksResponse};

#[derive(Debug, Args)]
// An older server would apply the other changes and ignore these. Without others, it rejects the request.
#[group(conflicts_with_all = ["new_state", "auto_target_state", "priority", "timeout"])]
pub struct PlacementFlags {
    /// New due time: a timestamp such as 2026-12-24T18:00:00Z, or a duration from now such as 2h.
    #[arg(long, value_name = "TIME", value_parser = parse_future_time)]
    pub reschedule: Option<i64>,
    /// New queue. Requires the role operate on both queues.
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    pub move_to: Option<String>,
}

impl PlacementFlags {
    /// The past participle for the tasks that were changed.
    pub fn done(&self) -> &'static str {
        match (&self.move_to, self.reschedule) {
            (Some(_), _) => "moved",
            (None, Some(_)) => "rescheduled",
            (None, None) => "changed",
        }
    }
}

/// Calls `UpdateTasks`, and names the flag that an older server doesn't know.
pub async fn update_tasks(
    client: &MutationFlags,
    request: UpdateTasksRequest,
) -> Result<UpdateTasksResponse, CommandError> {
    let moves = (!request.new_queue.is_empty()).then_some("--move-to");
    let flag = moves.or(request.due_time.map(|_| "--reschedule"));
    if let (Some(flag), Some(_)) = (flag, &request.payload) {
        let why = format!("{flag} cannot be combined with a new payload");
        return Err(CommandError::Usage(why));
    }
    match (
        client.mutate(request, TaskService::update_tasks).await,
        flag,
    ) {
        (Err(CommandError::Failed(why)), Some(flag))
            if why.contains("INVALID_ARGUMENT: new_state") =>
        {
            Err(unsupported_flag(flag))
        }
        (result, _) => result,
    }
}
