//! Erases the errors that stored incidents quote.

use tonic::Status;

use super::failures::MAX_QUEUES;
use crate::api::request::backend::Backend;
use crate::api::wire::status::to_status;
use crate::diagnostics::incident_log::{Entry, IncidentLog};
use crate::proto::durable::command::Kind;
use crate::queue::Outcome;

/// Another command changes the incidents about every ten seconds.
const MAX_TRIES: usize = 10;

/// Erases the errors in the incidents of these queues, after their tasks' errors have been erased. An incident doesn't
/// record which task had a cause, so it keeps only the causes that live tasks still have.
///
/// # Errors
/// If the node cannot store the incidents.
pub async fn erase_errors(backend: &Backend, queues: &[String]) -> Result<(), Status> {
    let node = &backend.node;
    let is_affected = |one: &&mut Entry| {
        let episodes = one.state.episodes.iter().map(|episode| &episode.queue);
        // A list at its limit may omit the queue.
        one.queues.len() >= MAX_QUEUES || episodes.chain(&one.queues).any(|it| queues.contains(it))
    };
    for _ in 0..MAX_TRIES {
        let now_ns = node.clock().now().wall_ns;
        let log = node.read(|view| IncidentLog::read(view, now_ns)).await;
        let mut log = log.map_err(to_status)?;
        let erased = backend.tally.read(|table| {
            for one in log.entries.iter_mut().filter(is_affected) {
                one.erase_errors(|cause| table.queues_with_cause(cause).next().is_some());
            }
        });
        erased.await.map_err(to_status)?;
        // Even without changes, the new revision rejects a round of the leader that has seen the errors.
        let command = Kind::RecordIncidents(log.next_revision());
        let outcome = node.execute(command, None).await.map_err(to_status)?;
        if !matches!(outcome, Outcome::Refused(_)) {
            return Ok(());
        }
    }
    Err(Status::unknown(
        "the incidents keep changing, and may still quote the errors; repeat the call",
    ))
}
