//! A claimed task's optional fields.

use std::collections::BTreeMap;

use crate::proto::durable::Claim;
use crate::queue::base::interned_names;
use crate::queue::handlers::reports;
use crate::queue::limits::{consumption, stage_attempts};
use crate::queue::rules::declined;
use crate::store::View;
use crate::store::rows::{SharedExtras, Task};

/// Bounds the deliveries after the last attempt, because merely receiving a task may crash a worker.
const MAX_LOSS_REPORTS: i64 = 3;

pub(super) fn claimed_extras(view: &impl View, claim: &Claim, before: &Task) -> SharedExtras {
    // The previous attempt's actual cost doesn't apply to this attempt.
    let extras = consumption::with_used_costs(&before.extras, BTreeMap::new());
    let mut extras = declined::with_claimer(extras, before.attempt, claim.worker_id);
    let reports_loss = claim.reports_lost_attempts
        && before.max_attempts > 0
        && (0..MAX_LOSS_REPORTS).contains(&(extras.failures - (before.max_attempts - 1)));
    extras.edit(|extras| {
        (extras.reports_loss, extras.claim_retries) = (reports_loss, 0);
        if *extras.session != *claim.session {
            extras.session = interned_names::worker(&extras.session, &claim.session);
        }
        extras.limited_stage = stage_attempts::stage_of_claim(view, before);
        reports::begin_attempt(view, claim, before, extras);
    });
    extras
}
