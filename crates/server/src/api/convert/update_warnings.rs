//! Warnings about the parts of an update that succeed without the effect that they suggest.

use crate::proto::durable::Update;
use crate::queue::{Outcome, TaskRow};

/// The facts about an update that its warnings depend on.
#[derive(Clone, Copy)]
pub(crate) struct UpdateWarnings {
    /// Whether it has a timeout that can only mean the duration of future leases.
    sets_lease: bool,
}

impl UpdateWarnings {
    pub fn of(update: &Update) -> Self {
        Self {
            sets_lease: update.timeout_s > 0 && !update.times_out_waiting,
        }
    }

    /// Workers log each text once, so none names the task.
    pub fn for_outcome(self, outcome: &Outcome) -> Vec<String> {
        let Outcome::Task(Some(TaskRow::Live(task))) = outcome else {
            return Vec::new();
        };
        if task.is_in_flight() {
            return Vec::new();
        }
        let is_overridden = self.sets_lease
            && task.claim_timeout_s > 0
            && task.claim_timeout_s != task.given_timeout_s;
        let lease = is_overridden.then(|| {
            "the timeout has no effect, because the task's claim_timeout sets its leases; \
             use the claim's override_timeout, or UpdateTasks"
                .to_owned()
        });
        Vec::from_iter(lease)
    }
}
