//! The features that the server announces to workers, so that they need not probe for its version.

use crate::node::Node;
use crate::proto::durable::Claim;
use crate::store::View;
use crate::version::{self, Gate};

/// The space that a claim's response reserves for the list.
pub const MAX_CAPABILITY_BYTES: u64 = 256;

const GATED: [(&str, Gate); 15] = [
    ("further_tasks", version::FURTHER_TASKS),
    ("steps", version::STEPS),
    ("release", version::RELEASES),
    ("retry_fallback", version::RETRY_FALLBACKS),
    ("queue_weights", version::QUEUE_WEIGHTS),
    ("step_recovery", version::STEP_RECOVERY),
    ("handler_reports", version::HANDLER_REPORTS),
    ("finish_attempt", version::ATTEMPT_EFFECTS),
    ("strict_order", version::STRICT_ORDER),
    ("step_order", version::STEP_ORDER),
    ("abandoned_handlers", version::KEYLESS_HOLDS),
    ("strict_cancel", version::STRICT_CANCEL),
    ("claim_next", version::CLAIM_NEXT),
    ("stages", version::STAGES),
    ("overruns", version::OVERRUNS),
];

/// The facts that determine a worker's capabilities.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities {
    version: u32,
    has_ordered_queue: bool,
}

impl Capabilities {
    /// The current capabilities for a worker of these queues.
    pub fn read<'a>(node: &Node, mut queues: impl Iterator<Item = &'a String>) -> Self {
        let read = |view: &dyn View| {
            let is_ordered = |queue: &String| {
                let control = view.controls().get(queue);
                control.is_some_and(|control| !control.settings.order_by.is_empty())
            };
            Ok(Self {
                version: view.header().version,
                has_ordered_queue: queues.any(is_ordered),
            })
        };
        // Claimed tasks must be delivered even if the node has just failed.
        node.read_local(read).unwrap_or_default()
    }

    pub fn has(self, gate: Gate) -> bool {
        gate.is_in(self.version)
    }

    pub fn names(self) -> Vec<String> {
        let gated = GATED
            .into_iter()
            .filter_map(|(name, gate)| self.has(gate).then_some(name));
        let ordered = self.has_ordered_queue.then_some("ordered_queues");
        let names = ["reasons"].into_iter().chain(gated).chain(ordered);
        names.map(str::to_owned).collect()
    }
}

/// The queues of a claim.
pub fn queues_of(claim: &Claim) -> impl Iterator<Item = &String> {
    let queues = claim.queues.iter().chain([&claim.queue]);
    queues.filter(|queue| !queue.is_empty())
}

/// The conditions of a filter that earlier servers ignore, and that the whole cluster applies.
pub fn of_filters(node: &Node) -> Vec<String> {
    let conditions = [
        ("task_statuses", node.has(version::TASK_STATUSES)),
        ("argument_search", true),
        ("stages", node.has(version::STAGES)),
        ("strict_bulk", node.has(version::STRICT_BULK)),
    ];
    let applied = conditions.into_iter().filter(|(_, is_applied)| *is_applied);
    applied.map(|(name, _)| name.to_owned()).collect()
}
