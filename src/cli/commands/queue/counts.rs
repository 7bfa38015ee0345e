//! Commands that show queues and counts.

use clap::Args;
use corndogs_console::CommandError;
use corndogs_console::escape::escape_name;

use crate::cli::connection::client::{ClientFlags, TaskService};
use crate::cli::output::command_result::CommandOutput;
use crate::cli::output::text_format::{format_counts, format_pairs, format_section, join_blocks};
use crate::proto::v1alpha1::{
    GetQueueAndStateCountsRequest, GetQueueTaskCountsRequest, GetQueuesRequest, GetQueuesResponse,
    GetTaskStateCountsRequest, QueueAndStateCounts,
};

/// List the names of the queues that contain live tasks
#[derive(Debug, Args)]
pub struct GetQueues {
    #[command(flatten)]
    client: ClientFlags,
}

impl GetQueues {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        let response = self
            .client
            .read(GetQueuesRequest {}, TaskService::get_queues)
            .await?;
        self.client.render(&response, |r: &GetQueuesResponse| {
            let names: Vec<String> = r.queues.iter().map(|name| escape_name(name)).collect();
            format_total(r.total_task_count) + &format_section("queues", &names.join("\n"))
        })
    }
}

/// Count the live tasks in each queue
#[derive(Debug, Args)]
pub struct CountTasks {
    /// Count the tasks in each state separately.
    #[arg(long)]
    by_state: bool,
    /// Count only the tasks in this queue, by state.
    #[arg(short, long)]
    queue: Option<String>,
    #[command(flatten)]
    client: ClientFlags,
}

impl CountTasks {
    pub async fn run(self) -> Result<CommandOutput, CommandError> {
        match self.queue {
            Some(queue) => count_one_queue(&self.client, queue).await,
            None if self.by_state => count_by_queue_and_state(&self.client).await,
            None => count_by_queue(&self.client).await,
        }
    }
}

async fn count_by_queue(client: &ClientFlags) -> Result<CommandOutput, CommandError> {
    let request = GetQueueTaskCountsRequest {};
    let response = client
        .read(request, TaskService::get_queue_task_counts)
        .await?;
    client.render(&response, |r| {
        format_total(r.total_task_count)
            + &format_section("queue_counts", &format_counts(&r.queue_counts))
    })
}

async fn count_one_queue(
    client: &ClientFlags,
    queue: String,
) -> Result<CommandOutput, CommandError> {
    let request = GetTaskStateCountsRequest { queue };
    let response = client
        .read(request, TaskService::get_task_state_counts)
        .await?;
    client.render(&response, |r| {
        let head = format_pairs(&[
            ("queue", escape_name(&r.queue)),
            ("count", r.count.to_string()),
        ]);
        head + &format_section("state_counts", &format_counts(&r.state_counts))
    })
}

async fn count_by_queue_and_state(client: &ClientFlags) -> Result<CommandOutput, CommandError> {
    let request = GetQueueAndStateCountsRequest {};
    let response = client
        .read(request, TaskService::get_queue_and_state_counts)
        .await?;
    client.render(&response, |r| {
        let queues = r.queue_and_state_counts.iter();
        join_blocks(queues.map(|(name, queue)| format_queue_counts(name, queue)))
    })
}

fn format_total(count: i64) -> String {
    format_pairs(&[("total_task_count", count.to_string())])
}

fn format_queue_counts(name: &str, queue: &QueueAndStateCounts) -> String {
    let head = format_pairs(&[
        ("queue", escape_name(name)),
        ("count", queue.count.to_string()),
    ]);
    head + &format_section("state_counts", &format_counts(&queue.state_counts))
}
