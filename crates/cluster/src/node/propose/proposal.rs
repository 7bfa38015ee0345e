//! Commands that are queued for the log: the channels for their outcomes, and the limit on their total size.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::claim_watch::ClaimWatch;
use super::follower_wait::EntryItem;
use crate::node::error::NodeError;
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::raft::network::host::ForwardedBatch;
use crate::raft::pending_batches::LateCallback;

/// The maximum total size of queued and in-flight commands. Further commands are rejected.
const MAX_IN_FLIGHT_BYTES: usize = 256 << 20;
/// The bytes accounted to a batch claim for each task that it may return. The command is small, but its changes and its
/// response are not.
const CLAIMED_TASK_BYTES: usize = 4 << 10;
/// The bytes accounted to a bulk step for each task that it may change. This is lower, since the response is only a
/// count.
const CHANGED_TASK_BYTES: usize = 1 << 10;
/// One or several commands, and the channel for their outcomes.
pub struct Proposal {
    /// Encoded as in a log entry.
    pub commands: Bytes,
    /// How many commands there are.
    pub count: u32,
    /// When to give up looking for a leader.
    pub deadline: Duration,
    pub in_flight: BytesInFlight,
    pub answer: OutcomeSender,
    /// Set for a unary claim, which is the last command of its proposal.
    pub watch: Option<Arc<ClaimWatch>>,
}

/// Sends the outcomes of a proposal to its caller.
pub enum OutcomeSender {
    One(oneshot::Sender<Result<Outcome, NodeError>>),
    Several(oneshot::Sender<Result<Vec<Outcome>, NodeError>>),
}

impl Proposal {
    /// The accounted size of the commands.
    pub fn bytes(&self) -> usize {
        self.in_flight.bytes
    }

    /// Whether the caller still waits. If not, the commands are not proposed.
    pub fn is_awaited(&self) -> bool {
        match &self.answer {
            OutcomeSender::One(answer) => !answer.is_closed(),
            OutcomeSender::Several(answer) => !answer.is_closed(),
        }
    }

    /// Whether it has waited too long for a leader.
    pub fn is_overdue(&self, now: Duration) -> bool {
        now >= self.deadline
    }

    /// Takes the commands' outcomes, and sends them to the caller.
    pub fn respond(self, outcomes: &mut impl Iterator<Item = Outcome>) {
        let show = |last: Option<&Outcome>| {
            if let (Some(watch), Some(outcome)) = (&self.watch, last) {
                watch.record(outcome);
            }
        };
        // The caller may have stopped waiting. The outcomes remain in effect regardless.
        match self.answer {
            OutcomeSender::One(answer) => {
                if let Some(outcome) = outcomes.next() {
                    show(Some(&outcome));
                    drop(answer.send(Ok(outcome)));
                }
            }
            OutcomeSender::Several(answer) => {
                let outcomes: Vec<_> = outcomes.take(self.count as usize).collect();
                show(outcomes.last());
                drop(answer.send(Ok(outcomes)));
            }
        }
    }

    /// Sends an error to the caller instead of outcomes.
    pub fn reject(self, error: NodeError) {
        match self.answer {
            OutcomeSender::One(answer) => drop(answer.send(Err(error))),
            OutcomeSender::Several(answer) => drop(answer.send(Err(error))),
        }
    }
}

/// Builds the callback that shows a batch's outcomes to its claims' watches, if it is applied after it has failed.
pub fn late_callback(proposals: &[Proposal]) -> Option<LateCallback> {
    let (mut watches, mut position) = (Vec::new(), 0);
    for proposal in proposals {
        position += proposal.count as usize;
        watches.extend(proposal.watch.clone().map(|watch| (position - 1, watch)));
    }
    if watches.is_empty() {
        return None;
    }
    Some(Box::new(move |outcomes| {
        for (position, watch) in watches {
            outcomes
                .get(position)
                .inspect(|outcome| watch.record(outcome));
        }
    }))
}

/// A command's share of the bytes in flight; released when dropped.
pub struct BytesInFlight {
    bytes: usize,
    total: Arc<AtomicUsize>,
}

impl Drop for BytesInFlight {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// What the orderer puts into entries.
pub enum OrdererInput {
    /// A command from this node.
    Own(Proposal),
    /// A batch of commands from a follower.
    Forwarded(ForwardedBatch),
}

impl OrdererInput {
    /// The encoded commands.
    pub fn commands(&self) -> Bytes {
        match self {
            Self::Own(proposal) => proposal.commands.clone(),
            Self::Forwarded(forwarded) => forwarded.commands.clone(),
        }
    }

    pub fn bytes(&self) -> usize {
        match self {
            Self::Own(proposal) => proposal.bytes(),
            Self::Forwarded(forwarded) => forwarded.commands.len(),
        }
    }

    pub fn is_awaited(&self) -> bool {
        match self {
            Self::Own(proposal) => proposal.is_awaited(),
            Self::Forwarded(_) => true,
        }
    }
}

impl EntryItem for OrdererInput {
    fn commands_count(&self) -> u32 {
        match self {
            Self::Own(proposal) => proposal.count,
            Self::Forwarded(forwarded) => forwarded.origin.commands,
        }
    }

    fn follower_session(&self) -> Option<u64> {
        match self {
            Self::Own(_) => None,
            Self::Forwarded(forwarded) => Some(forwarded.origin.session),
        }
    }
}

/// Reserves a share of the bytes in flight.
pub fn reserve_bytes(total: &Arc<AtomicUsize>, bytes: usize) -> Result<BytesInFlight, NodeError> {
    if bytes > MAX_IN_FLIGHT_BYTES {
        // A retry can't succeed.
        let why = format!(
            "the command is {bytes} bytes, which exceeds the limit of {MAX_IN_FLIGHT_BYTES} bytes"
        );
        return Err(NodeError::TooLarge(why));
    }
    let before = total.fetch_add(bytes, Ordering::Relaxed);
    let admitted = BytesInFlight {
        bytes,
        total: total.clone(),
    };
    if before + bytes > MAX_IN_FLIGHT_BYTES {
        return Err(overloaded_error());
    }
    Ok(admitted)
}

/// The bytes accounted to a command in addition to its encoded size.
pub fn estimated_extra_bytes(command: &durable::Command) -> usize {
    match &command.kind {
        Some(Kind::ClaimTasks(batch)) => batch.max_tasks as usize * CLAIMED_TASK_BYTES,
        Some(Kind::Bulk(step)) => step.limit as usize * CHANGED_TASK_BYTES,
        _ => 0,
    }
}

/// Rejects all the proposals with the same error.
pub fn reject_all(proposals: impl IntoIterator<Item = Proposal>, error: &NodeError) {
    for proposal in proposals {
        proposal.reject(error.clone());
    }
}

pub fn overloaded_error() -> NodeError {
    NodeError::Unavailable(
        "the node is overloaded: too many commands are waiting to be written to the log".into(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_in_flight_are_bounded() {
        let total = Arc::new(AtomicUsize::new(0));
        let half = reserve_bytes(&total, MAX_IN_FLIGHT_BYTES / 2);
        let rest = reserve_bytes(&total, MAX_IN_FLIGHT_BYTES / 2);
        assert!(half.is_ok() && rest.is_ok());
        assert!(matches!(
            reserve_bytes(&total, 1),
            Err(NodeError::Unavailable(_))
        ));
        drop(half);
        assert!(reserve_bytes(&total, 1).is_ok());
        let never = reserve_bytes(&total, MAX_IN_FLIGHT_BYTES + 1);
        assert!(matches!(never, Err(NodeError::TooLarge(_))));
        drop(rest);
        assert_eq!(total.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_claim_of_many_counts_for_what_it_may_find() {
        let claims = |max_tasks| durable::Command {
            kind: Some(Kind::ClaimTasks(durable::ClaimTasks {
                max_tasks,
                ..Default::default()
            })),
            key: None,
            audit_record: None,
        };
        assert_eq!(
            estimated_extra_bytes(&claims(1000)),
            1000 * CLAIMED_TASK_BYTES
        );
        let submits = Kind::SubmitTasks(durable::SubmitTasks::default());
        let submits = durable::Command {
            kind: Some(submits),
            key: None,
            audit_record: None,
        };
        assert_eq!(estimated_extra_bytes(&submits), 0);
    }
}
