//! Checks step retry policies and handled cancellation against the ledger of an idempotent provider.

use std::collections::{BTreeMap, BTreeSet};

use corndogs_protocol::proto::v1alpha1::ListedTask;

use crate::world::with_world;

pub const CHARGE: &str = "charge";
pub const SHIP: &str = "ship";
pub const REFUND: &str = "refund";

#[derive(Default)]
pub struct SagaHistory {
    /// By uuid.
    pub orders: BTreeMap<String, Order>,
    /// The order that was claimed last.
    pub newest: Option<String>,
}

#[derive(Debug, Default)]
pub struct Order {
    /// The steps whose functions have succeeded, whether or not they were saved.
    pub effects: BTreeSet<&'static str>,
    pub may_have_begun_shipping: bool,
    /// Whether a cancellation was acknowledged before that.
    pub was_canceled_in_time: bool,
    pub has_seen_cancellation: bool,
}

impl Order {
    /// Whether it was either shipped or refunded if it was charged, and neither otherwise.
    fn is_settled(&self) -> bool {
        let [charges, shipments, refunds] =
            [CHARGE, SHIP, REFUND].map(|name| u8::from(self.effects.contains(name)));
        charges == shipments + refunds
    }

    fn is_valid(&self, state: &str) -> bool {
        let is_state_valid = match state {
            "completed" => !self.has_seen_cancellation,
            "canceled" => self.has_seen_cancellation || self.effects.is_empty(),
            state => state != "dead",
        };
        let ignored_cancellation = self.was_canceled_in_time && self.effects.contains(SHIP);
        self.is_settled() && is_state_valid && !ignored_cancellation
    }
}

impl SagaHistory {
    pub fn is_settled(&self) -> bool {
        self.orders.values().all(Order::is_settled)
    }

    pub fn check(&self, tasks: &[ListedTask]) {
        for task in tasks.iter().filter_map(|listed| listed.task.as_ref()) {
            let (uuid, state) = (&task.uuid, &task.current_state);
            if let Some(order) = self.orders.get(uuid).filter(|order| !order.is_valid(state)) {
                with_world(|world| {
                    world.record_violation(format!("{uuid} is {state} as {order:?}"))
                });
            }
        }
    }
}
