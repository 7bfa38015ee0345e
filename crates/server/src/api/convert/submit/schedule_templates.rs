//! Translates schedule templates back into requests.

use crate::api::convert::responses;
use crate::proto::{durable, v1alpha1 as api};

/// Converts a schedule's template to a request, which clients can send back to put the schedule again.
pub fn template_to_request(submit: durable::Submit) -> api::SubmitTaskRequest {
    // No `..`, so that the compiler reports any new field here.
    let durable::Submit {
        uuid: _,
        client_uuid: _,
        queue,
        current_state,
        auto_target_state,
        timeout_s,
        priority,
        payload,
        claim_timeout_s,
        not_before_ns,
        unique_key,
        metadata,
        max_attempts,
        backoff,
        is_default_timeout,
        times_out_waiting: _,
        queue_max_attempts,
        queue_backoff,
        keeps_result,
        expires_s,
        unique_mode,
        after: _,
        before: _,
        if_part_fails: _,
        unseen: _,
        run,
        after_queues: _,
        before_queues: _,
        costs,
    } = submit;
    api::SubmitTaskRequest {
        queue,
        auto_target_state: match auto_target_state == format!("{current_state}-working") {
            true => String::new(),
            false => auto_target_state,
        },
        current_state,
        timeout: match is_default_timeout {
            true => 0,
            false => timeout_s,
        },
        payload,
        priority,
        not_before: not_before_ns,
        unique_key,
        metadata,
        claim_timeout: claim_timeout_s,
        max_attempts,
        retry_backoff: backoff.map(|backoff| responses::backoff_to_proto(backoff.into())),
        queue_max_attempts,
        queue_retry_backoff: queue_backoff,
        keep_result: keeps_result,
        expires_in: expires_s,
        unique_mode,
        run,
        costs: responses::units_to_proto(&costs),
        // A template has no uuid and no dependencies.
        ..Default::default()
    }
}
