//! `corndogs dead`: tasks in the state `dead`, which get no more attempts.

use clap::{Args, Subcommand};

use super::act::BulkSelection;
use super::answer::{CallAnswer, CallFailure};
use super::bulk::{self, BulkReach, queue_or_all};
use super::causes::{ListCauses, typed};
use super::client::{ChangingClient, ClientFlags, TaskService};
use super::filter::DEAD;
use super::inspect::{self, Columns};
use crate::proto::v1alpha1::{
    ListDeadCausesRequest, ListTasksRequest, RequeueTasksRequest, TaskFilter,
};

/// Explains, lists, requeues or purges dead tasks: those that failed for good.
#[derive(Debug, Subcommand)]
pub enum DeadCommand {
    Causes(ListCauses),
    List(ListDead),
    Requeue(RequeueDead),
    Purge(PurgeDead),
}

impl DeadCommand {
    pub async fn run(self) -> Result<CallAnswer, CallFailure> {
        match self {
            Self::Causes(command) => command.run().await,
            Self::List(command) => command.run().await,
            Self::Requeue(command) => command.run().await,
            Self::Purge(command) => command.run().await,
        }
    }
}

/// Selects dead tasks. An empty cause selects those without an error, not all.
fn dead(queue: String, cause: Option<&str>) -> TaskFilter {
    TaskFilter {
        queue,
        current_state: DEAD.to_owned(),
        last_error: cause.filter(|cause| cause.is_empty()).map(str::to_owned),
        ..TaskFilter::default()
    }
}

/// Fails at servers that don't know causes yet: they would ignore the one in a list, and list all dead tasks.
async fn check(client: &ClientFlags, queue: &str, cause: Option<&str>) -> Result<(), CallFailure> {
    if cause.is_none_or(str::is_empty) {
        return Ok(());
    }
    let request = ListDeadCausesRequest {
        queue: queue.to_owned(),
        max_causes: 1,
        ..ListDeadCausesRequest::default()
    };
    client
        .read(request, TaskService::list_dead_causes)
        .await
        .map(drop)
}

/// With a cause, each call is about other tasks, and a key stands for one call. A repeated command finds only those that are left.
fn for_tasks(client: ChangingClient, tasks: &BulkSelection) -> ChangingClient {
    match tasks.cause.is_empty() {
        true => client,
        false => client.without_key(),
    }
}

/// Lists dead tasks, and why they failed; in JSON, one line for each.
#[derive(Debug, Args)]
pub struct ListDead {
    /// Only tasks of this queue [default: all].
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Only tasks that died of this, as `corndogs dead causes` says it. Not with --max-tasks.
    #[arg(long, value_name = "TEXT", value_parser = typed)]
    cause: Option<String>,
    /// Shows the payloads, too.
    #[arg(long)]
    with_payload: bool,
    #[command(flatten)]
    client: ClientFlags,
}

impl ListDead {
    async fn run(self) -> Result<CallAnswer, CallFailure> {
        check(&self.client, &self.queue, self.cause.as_deref()).await?;
        let request = ListTasksRequest {
            filter: Some(dead(self.queue, self.cause.as_deref())),
            with_payload: self.with_payload,
            cause: self.cause,
            ..ListTasksRequest::default()
        };
        let columns = Columns {
            last_error: true,
            payload: self.with_payload,
        };
        inspect::list_all(&self.client, request, columns).await
    }
}

/// Puts dead tasks back into the state they were claimed from, and counts their failures anew.
#[derive(Debug, Args)]
pub struct RequeueDead {
    /// Only tasks of this queue [default: all].
    #[arg(short, long)]
    queue: Option<String>,
    /// Only tasks that died of this, as `corndogs dead causes` says it. Not with --max-tasks.
    #[arg(long, value_name = "TEXT", value_parser = typed, conflicts_with_all = ["max_tasks", "page_token"])]
    cause: Option<String>,
    #[command(flatten)]
    reach: BulkReach,
    #[command(flatten)]
    client: ChangingClient,
}

impl RequeueDead {
    async fn run(self) -> Result<CallAnswer, CallFailure> {
        let queue = queue_or_all(self.queue)?;
        check(&self.client.client, &queue, self.cause.as_deref()).await?;
        let tasks = BulkSelection {
            filter: dead(queue, self.cause.as_deref()),
            reach: self.reach,
            cause: self.cause.unwrap_or_default(),
        };
        let client = for_tasks(self.client, &tasks);
        bulk::requeue(&client, tasks, RequeueTasksRequest::default()).await
    }
}

/// Cancels dead tasks: they go to the archive.
#[derive(Debug, Args)]
pub struct PurgeDead {
    /// Only tasks of this queue.
    #[arg(short, long, default_value_t, hide_default_value = true)]
    queue: String,
    /// Tasks of all queues; --cause means that, too.
    #[arg(long, conflicts_with = "queue")]
    all: bool,
    /// Only tasks that died of this, as `corndogs dead causes` says it. Not with --max-tasks.
    #[arg(long, value_name = "TEXT", value_parser = typed, conflicts_with_all = ["max_tasks", "page_token"])]
    cause: Option<String>,
    #[command(flatten)]
    reach: BulkReach,
    #[command(flatten)]
    client: ChangingClient,
}

impl PurgeDead {
    async fn run(self) -> Result<CallAnswer, CallFailure> {
        // A script's variable may be empty, and that selects all without an error.
        let is_chosen = self.all || self.cause.as_ref().is_some_and(|cause| !cause.is_empty());
        if self.queue.is_empty() && !is_chosen {
            let reason = "of which queue? Select one with --queue, or all with --all";
            return Err(CallFailure::Usage(reason.to_owned()));
        }
        check(&self.client.client, &self.queue, self.cause.as_deref()).await?;
        let tasks = BulkSelection {
            filter: dead(self.queue, self.cause.as_deref()),
            reach: self.reach,
            cause: self.cause.unwrap_or_default(),
        };
        let client = for_tasks(self.client, &tasks);
        bulk::cancel(&client, tasks).await
    }
}
