//! The calls of the original Corndogs that count tasks by queue and state. The store maintains the counts, but the
//! number of queues can be very large. These responses are therefore built from a copy and encoded on a dedicated
//! thread, so that they do not block other calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use prost::Message;
use tonic::Status;

use crate::access::{Caller, RoleScope};
use crate::api::convert::responses::saturating_i64;
use crate::api::convert::validate;
use crate::api::raw_codec::EncodedMessage;
use crate::api::request::authorization::COUNT;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::blocking::SerialWorker;
use crate::node::NodeError;
use crate::proto::v1alpha1::*;
use crate::store::counts::{QueueCounts, Queues};
use crate::store::rows::Name;

/// The dedicated thread that builds and encodes the responses, one at a time.
static COUNTS_THREAD: SerialWorker = SerialWorker::new("counts");

pub async fn get_queues(
    backend: &Backend,
    _: GetQueuesRequest,
    caller: Arc<Caller>,
) -> Result<EncodedMessage, Status> {
    read_counts(backend, move |all| queue_names(all, &caller)).await
}

pub async fn get_by_queue(
    backend: &Backend,
    _: GetQueueTaskCountsRequest,
    caller: Arc<Caller>,
) -> Result<EncodedMessage, Status> {
    read_counts(backend, move |all| count_by_queue(all, &caller)).await
}

pub async fn get_by_state(
    backend: &Backend,
    request: GetTaskStateCountsRequest,
    _: Arc<Caller>,
) -> Result<EncodedMessage, Status> {
    validate::name("queue", &request.queue)?;
    read_counts(backend, |all| count_by_state(all, request.queue)).await
}

pub async fn get_by_queue_and_state(
    backend: &Backend,
    _: GetQueueAndStateCountsRequest,
    caller: Arc<Caller>,
) -> Result<EncodedMessage, Status> {
    read_counts(backend, move |all| count_by_queue_and_state(all, &caller)).await
}

/// Builds a response from the counts of all queues. The counts include every change acknowledged before the call.
///
/// # Errors
/// If the node cannot guarantee that.
async fn read_counts<T: Message + 'static>(
    backend: &Backend,
    answer: impl FnOnce(&Queues) -> T + Send + 'static,
) -> Result<EncodedMessage, Status> {
    let queues = backend
        .node
        .read(|view| Ok(view.counts().queues().clone()))
        .await
        .map_err(to_status)?;
    // A message is over ten times as large as its encoding, so it must not wait behind the jobs of other calls.
    off_thread(move || EncodedMessage::new(&answer(&queues))).await?
}

/// Runs work on the dedicated thread.
///
/// # Errors
/// If the thread cannot be started.
pub async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let done = COUNTS_THREAD.run(work).await;
    done.map_err(|error| to_status(NodeError::Unavailable(error.to_string())))
}

/// The names of all queues.
fn queue_names(queues: &Queues, caller: &Caller) -> GetQueuesResponse {
    let names = visible_queues(queues, caller).map(|(queue, _)| queue.to_string());
    GetQueuesResponse {
        queues: names.collect(),
        total_task_count: total_tasks(queues, caller),
    }
}

/// The number of tasks in each queue.
fn count_by_queue(queues: &Queues, caller: &Caller) -> GetQueueTaskCountsResponse {
    let counts = visible_queues(queues, caller);
    GetQueueTaskCountsResponse {
        queue_counts: counts
            .map(|(queue, counts)| (queue.to_string(), saturating_i64(counts.total)))
            .collect(),
        total_task_count: total_tasks(queues, caller),
    }
}

/// The number of tasks in each state of one queue; an unknown queue has none.
fn count_by_state(queues: &Queues, queue: String) -> GetTaskStateCountsResponse {
    let counts = queues.get(&queue).map(|(_, counts)| counts);
    GetTaskStateCountsResponse {
        count: counts.map_or(0, |counts| saturating_i64(counts.total)),
        state_counts: counts.map(state_counts).unwrap_or_default(),
        queue,
    }
}

/// The number of tasks in each state of each queue.
fn count_by_queue_and_state(queues: &Queues, caller: &Caller) -> GetQueueAndStateCountsResponse {
    let queues = visible_queues(queues, caller).map(|(queue, counts)| {
        let row = QueueAndStateCounts {
            queue: queue.to_string(),
            count: saturating_i64(counts.total),
            state_counts: state_counts(counts),
        };
        (queue.to_string(), row)
    });
    GetQueueAndStateCountsResponse {
        queue_and_state_counts: queues.collect(),
    }
}

/// The queues that the caller may read.
fn visible_queues<'a>(
    queues: &'a Queues,
    caller: &'a Caller,
) -> impl Iterator<Item = (&'a Name, &'a QueueCounts)> {
    let all = queues.iter();
    all.filter(|(queue, _)| caller.has_role(COUNT, RoleScope::Queue(queue)))
}

fn total_tasks(queues: &Queues, caller: &Caller) -> i64 {
    let totals = visible_queues(queues, caller).map(|(_, counts)| counts.total);
    saturating_i64(totals.sum())
}

fn state_counts(counts: &QueueCounts) -> BTreeMap<String, i64> {
    let states = counts.states.iter();
    states
        .map(|(state, line)| (state.to_string(), saturating_i64(line.live)))
        .collect()
}
