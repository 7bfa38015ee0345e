//! A new task's optional fields.

use crate::now::Now;
use crate::proto::durable::Submit;
use crate::queue::rules::unique_keys;
use crate::store::View;
use crate::store::rows::{Backoff, Extras};
use crate::version;

const NS_PER_S: i64 = 1_000_000_000;

/// Builds a new task's optional fields. The pattern lists every field of a submit, so that a new field doesn't compile
/// until it is handled.
pub(super) fn new_extras(view: &impl View, starts: Now, submit: Submit) -> Extras {
    let Submit {
        unique_key,
        metadata,
        backoff,
        keeps_result,
        expires_s,
        run,
        costs,
        // Used by `new_task`.
        queue: _,
        current_state: _,
        auto_target_state: _,
        timeout_s: _,
        priority: _,
        payload: _,
        claim_timeout_s: _,
        not_before_ns: _,
        max_attempts: _,
        times_out_waiting: _,
        // Used by `plan`.
        uuid: _,
        client_uuid: _,
        is_default_timeout: _,
        queue_max_attempts: _,
        queue_backoff: _,
        unique_mode: _,
        after: _,
        before: _,
        if_part_fails: _,
        unseen: _,
        after_queues: _,
        before_queues: _,
    } = submit;
    let waits_s = Some(expires_s).filter(|waits_s| *waits_s > 0);
    Extras {
        has_indexed_id: view.has(version::FRAMEWORK_TASKS)
            && Extras::ID_KEYS
                .iter()
                .any(|key| metadata.contains_key(*key)),
        keeps_result,
        start_by: waits_s.map(|waits_s| {
            let waits_ns = waits_s.saturating_mul(NS_PER_S);
            Now {
                wall_ns: starts.wall_ns.saturating_add(waits_ns),
                steady_ns: starts.steady_ns.saturating_add(waits_ns),
            }
        }),
        has_wall_deadline: waits_s.is_some() && view.has(version::WALL_DEADLINES),
        unique_key: unique_key.into(),
        run: run.into(),
        metadata,
        costs: unique_keys::to_costs(costs),
        backoff: backoff.map(Backoff::from),
        ..Extras::default()
    }
}
