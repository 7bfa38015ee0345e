//! Commands that wait for the log: who gets their outcomes, and how many bytes they may take.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::stragglers::Item;
use crate::node::error::NodeError;
use crate::proto::durable::{self, command::Kind};
use crate::queue::Outcome;
use crate::raft::network::host::Forwarded;

/// The most bytes of commands that may wait or be in flight; more are refused.
const MAX_IN_FLIGHT_BYTES: usize = 256 << 20;
/// The bytes that a claim of many tasks counts for each task that it may find: the command is
/// short, but its changes and its answer are not.
const CLAIMED_TASK_BYTES: usize = 4 << 10;
/// The same for each task that a bulk step may change. It is less, since the answer is only a count.
const CHANGED_TASK_BYTES: usize = 1 << 10;
/// One or several commands, and who waits for their outcomes.
pub struct Proposal {
    /// Encoded as in a log entry.
    pub commands: Bytes,
    /// How many commands there are.
    pub count: u32,
    /// When to give up looking for a leader.
    pub deadline: Duration,
    pub in_flight: BytesInFlight,
    pub answer: OutcomeReceiver,
}

/// Gets the outcomes of a proposal.
pub enum OutcomeReceiver {
    One(oneshot::Sender<Result<Outcome, NodeError>>),
    Several(oneshot::Sender<Result<Vec<Outcome>, NodeError>>),
}

impl Proposal {
    /// The bytes that the commands count for.
    pub fn bytes(&self) -> usize {
        self.in_flight.bytes
    }

    /// Whether the caller still waits. If not, the commands are not proposed.
    pub fn is_wanted(&self) -> bool {
        match &self.answer {
            OutcomeReceiver::One(answer) => !answer.is_closed(),
            OutcomeReceiver::Several(answer) => !answer.is_closed(),
        }
    }

    /// Whether it has waited too long for a leader.
    pub fn is_overdue(&self, now: Duration) -> bool {
        now >= self.deadline
    }

    /// Takes the commands' outcomes, and sends them to the caller.
    pub fn answer(self, outcomes: &mut impl Iterator<Item = Outcome>) {
        // A caller that has given up is gone; the outcomes stand all the same.
        match self.answer {
            OutcomeReceiver::One(answer) => {
                if let Some(outcome) = outcomes.next() {
                    drop(answer.send(Ok(outcome)));
                }
            }
            OutcomeReceiver::Several(answer) => {
                let outcomes = outcomes.take(self.count as usize).collect();
                drop(answer.send(Ok(outcomes)));
            }
        }
    }

    /// Tells the caller that there are no outcomes.
    pub fn refuse(self, error: NodeError) {
        match self.answer {
            OutcomeReceiver::One(answer) => drop(answer.send(Err(error))),
            OutcomeReceiver::Several(answer) => drop(answer.send(Err(error))),
        }
    }
}

/// A command's share of the bytes in flight; given back when dropped.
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
pub enum ToOrder {
    /// A command from this node.
    Own(Proposal),
    /// A batch of commands from a follower.
    Forwarded(Forwarded),
}

impl ToOrder {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Own(proposal) => proposal.bytes(),
            Self::Forwarded(forwarded) => forwarded.commands.len(),
        }
    }

    pub fn is_wanted(&self) -> bool {
        match self {
            Self::Own(proposal) => proposal.is_wanted(),
            Self::Forwarded(_) => true,
        }
    }
}

impl Item for ToOrder {
    fn commands_count(&self) -> u32 {
        match self {
            Self::Own(proposal) => proposal.count,
            Self::Forwarded(forwarded) => forwarded.origin.commands,
        }
    }

    fn follower(&self) -> Option<u64> {
        match self {
            Self::Own(_) => None,
            Self::Forwarded(forwarded) => Some(forwarded.origin.session),
        }
    }
}

/// Takes a share of the bytes in flight.
pub fn admit(total: &Arc<AtomicUsize>, bytes: usize) -> Result<BytesInFlight, NodeError> {
    if bytes > MAX_IN_FLIGHT_BYTES {
        // No retry can help.
        let why =
            format!("a command may take {MAX_IN_FLIGHT_BYTES} bytes, and this one takes {bytes}");
        return Err(NodeError::TooLarge(why));
    }
    let before = total.fetch_add(bytes, Ordering::Relaxed);
    let admitted = BytesInFlight {
        bytes,
        total: total.clone(),
    };
    if before + bytes > MAX_IN_FLIGHT_BYTES {
        return Err(overloaded());
    }
    Ok(admitted)
}

/// The bytes that a command counts for besides its own.
pub fn claimed_bytes(command: &durable::Command) -> usize {
    match &command.kind {
        Some(Kind::ClaimTasks(batch)) => batch.max_tasks as usize * CLAIMED_TASK_BYTES,
        Some(Kind::Bulk(step)) => step.limit as usize * CHANGED_TASK_BYTES,
        _ => 0,
    }
}

/// Answers all with the same error.
pub fn refuse(proposals: impl IntoIterator<Item = Proposal>, error: &NodeError) {
    for proposal in proposals {
        proposal.refuse(error.clone());
    }
}

pub fn overloaded() -> NodeError {
    NodeError::Unavailable("the node is overloaded: too many commands wait for the log".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_in_flight_are_bounded() {
        let total = Arc::new(AtomicUsize::new(0));
        let half = admit(&total, MAX_IN_FLIGHT_BYTES / 2);
        let rest = admit(&total, MAX_IN_FLIGHT_BYTES / 2);
        assert!(half.is_ok() && rest.is_ok());
        assert!(matches!(admit(&total, 1), Err(NodeError::Unavailable(_))));
        drop(half);
        assert!(admit(&total, 1).is_ok());
        let never = admit(&total, MAX_IN_FLIGHT_BYTES + 1);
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
        assert_eq!(claimed_bytes(&claims(1000)), 1000 * CLAIMED_TASK_BYTES);
        let submits = Kind::SubmitTasks(durable::SubmitTasks::default());
        let submits = durable::Command {
            kind: Some(submits),
            key: None,
            audit_record: None,
        };
        assert_eq!(claimed_bytes(&submits), 0);
    }
}
