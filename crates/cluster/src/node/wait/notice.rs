//! Notices to the leader about waiting claims, and the lanes that a claim searches.

use std::sync::Arc;

use crate::proto::{durable, peer};
use crate::store::claim_wakeups::Lane;
use crate::store::rows::Name;

/// A notice to the leader about a waiting claim.
pub enum WaitNotice {
    /// The claim starts waiting, or has found no task and waits again at its original position.
    Enter {
        /// The claim's number on its node.
        ticket: u64,
        /// When the claim started waiting, in steady time.
        since_ns: i64,
        /// The lanes in which it looks for a task.
        lanes: Arc<[Lane]>,
        /// The command that the leader may propose for it.
        delegated: Option<Box<durable::Fenced>>,
    },
    /// The claim is still waiting for the tasks that the leader is claiming.
    Accept {
        /// The claim's number on its node.
        ticket: u64,
    },
    /// The claim stops waiting.
    Leave {
        /// The claim's number on its node.
        ticket: u64,
    },
}

impl WaitNotice {
    /// Converts the notice to a peer message.
    pub fn into_message(self) -> peer::WaitRequest {
        use peer::wait_request::Step as Message;
        let step = match self {
            Self::Enter {
                ticket,
                since_ns,
                lanes,
                delegated,
            } => {
                let state = lanes.first().map(|(_, state)| state.to_string());
                Message::Enter(peer::WaitEnter {
                    ticket,
                    queues: lanes.iter().map(|(queue, _)| queue.to_string()).collect(),
                    current_state: state.unwrap_or_default(),
                    since_ns,
                    delegated,
                })
            }
            Self::Accept { ticket } => Message::Accept(ticket),
            Self::Leave { ticket } => Message::Leave(peer::WaitLeave { ticket }),
        };
        peer::WaitRequest { step: Some(step) }
    }

    /// Converts a peer message to a notice; `None` if the message is malformed.
    pub fn from_message(message: peer::WaitRequest) -> Option<Self> {
        use peer::wait_request::Step as Message;
        Some(match message.step? {
            Message::Enter(enter) => Self::Enter {
                ticket: enter.ticket,
                since_ns: enter.since_ns,
                lanes: lanes(enter.queues, &enter.current_state).into(),
                delegated: enter.delegated,
            },
            Message::Accept(ticket) => Self::Accept { ticket },
            Message::Leave(leave) => Self::Leave {
                ticket: leave.ticket,
            },
        })
    }
}

fn lanes(queues: impl IntoIterator<Item = String>, state: &str) -> Vec<Lane> {
    let state = Name::from(state);
    let queues = queues.into_iter();
    let mut lanes: Vec<Lane> = queues.map(|queue| (queue.into(), state.clone())).collect();
    lanes.sort_unstable();
    lanes.dedup();
    lanes
}

/// The lanes in which a claim looks for a task.
pub fn lanes_of(claim: &durable::Claim) -> Vec<Lane> {
    let queue = Some(&claim.queue).filter(|queue| !queue.is_empty());
    let queues = queue.into_iter().chain(&claim.queues);
    lanes(queues.cloned(), &claim.current_state)
}
