//! The features that the server announces to workers, so that they need not probe for its version.

use crate::node::Node;
use crate::proto::durable::Claim;
use crate::store::View;
use crate::version;

/// The space that a claim's response reserves for the list.
pub const MAX_CAPABILITY_BYTES: u64 = 256;

/// What every worker can use.
const CONSTANT: [&str; 16] = [
    "reasons",
    "further_tasks",
    "steps",
    "release",
    "retry_fallback",
    "queue_weights",
    "step_recovery",
    "handler_reports",
    "finish_attempt",
    "strict_order",
    "step_order",
    "abandoned_handlers",
    "strict_cancel",
    "claim_next",
    "stages",
    "overruns",
];

/// The facts that determine a worker's capabilities.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities {
    has_ordered_queue: bool,
}

impl Capabilities {
    /// The current capabilities for a worker of these queues.
    pub fn read<'a>(node: &Node, mut queues: impl Iterator<Item = &'a String>) -> Self {
        if !node.store().has_ordered_queues() {
            return Self::default();
        }
        let read = |view: &dyn View| {
            let is_ordered = |queue: &String| {
                let control = view.controls().get(queue);
                control.is_some_and(|control| !control.settings.order_by.is_empty())
            };
            Ok(Self {
                has_ordered_queue: queues.any(is_ordered),
            })
        };
        // Claimed tasks must be delivered even if the node has just failed.
        node.read_local(read).unwrap_or_default()
    }

    pub fn names(self) -> Vec<String> {
        let ordered = self.has_ordered_queue.then_some("ordered_queues");
        let names = CONSTANT.into_iter().chain(ordered);
        names.map(str::to_owned).collect()
    }
}

/// The queues of a claim.
pub fn queues_of(claim: &Claim) -> impl Iterator<Item = &String> {
    let queues = claim.queues.iter().chain([&claim.queue]);
    queues.filter(|queue| !queue.is_empty())
}

/// The conditions of a filter that the whole cluster applies.
pub fn of_filters(node: &Node) -> Vec<String> {
    let strict = node.has(version::STRICT_BULK).then_some("strict_bulk");
    let names = ["task_statuses", "argument_search", "stages"].into_iter();
    names.chain(strict).map(str::to_owned).collect()
}
