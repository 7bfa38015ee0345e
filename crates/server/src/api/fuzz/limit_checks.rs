//! Checks that commands built from requests respect docs/reference/limits.md. Also covers the calls for per-key limits.

use prost::Message;

use super::MAX_PAYLOAD;
use crate::access::Caller;
use crate::api::convert::validate::CheckResult;
use crate::api::queues::{limit_changes, limit_usage};
use crate::now::Now;
use crate::proto::durable::{self, command::Kind};
use crate::proto::v1alpha1 as api;
use crate::read::limit_usage as read;
use crate::store::View;

/// The command that sets or pauses a limit; `None` if the bytes are not a request.
pub fn decode_limit_command(method: u8, request: &[u8]) -> Option<CheckResult<Kind>> {
    Some(match method {
        16 => limit_changes::translate_set(api::SetLimitRequest::decode(request).ok()?)
            .map(Kind::SetLimit),
        _ => limit_changes::translate_pause(api::PauseLimitRequest::decode(request).ok()?)
            .map(Kind::PauseLimit),
    })
}

/// Reads limits, and the usage of their first key.
pub fn read_limits(view: &dyn View, request: &api::GetLimitsRequest, now_ns: i64) -> CheckResult {
    limit_usage::validate_request(request)?;
    let known = limit_usage::visible_limits(view, &request.name, &Caller::unrestricted());
    for limit in &known {
        let keys = read::active_keys(view, limit).map(|(key, ..)| key.clone());
        for key in keys.take(1) {
            read::key_usage(view, limit, &key, Now::from_ns(now_ns)).unwrap();
        }
    }
    assert_eq!(
        limit_usage::limits_response(&known).limits.len(),
        known.len()
    );
    Ok(())
}

fn assert_name(name: &str) {
    assert!(
        name.len() <= 255 && !name.chars().any(char::is_control),
        "{name:?}"
    );
}

fn assert_submit(submit: &durable::Submit) {
    for name in [
        &submit.queue,
        &submit.current_state,
        &submit.auto_target_state,
        &submit.unique_key,
    ] {
        assert_name(name);
    }
    assert!(!submit.queue.is_empty() && !submit.current_state.is_empty());
    assert!(!submit.auto_target_state.is_empty());
    assert!(submit.payload.len() <= MAX_PAYLOAD && submit.metadata.len() <= 64);
    submit.metadata.keys().for_each(|key| assert_name(key));
    let numbers = [
        submit.timeout_s,
        submit.claim_timeout_s,
        submit.not_before_ns,
        submit.max_attempts,
    ];
    assert!(numbers.iter().all(|number| *number >= 0), "{submit:?}");
}

/// Asserts that a command respects the limits, regardless of its request.
pub fn assert_within_limits(kind: &Kind) {
    match kind {
        Kind::Submit(submit) => {
            assert_submit(submit);
            assert_eq!(submit.uuid.len(), 16);
        }
        Kind::SubmitTasks(batch) => batch.tasks.iter().for_each(assert_submit),
        Kind::Complete(complete) => {
            assert!(complete.further_tasks.len() < 1000);
            let submits = complete.further_tasks.iter().chain(&complete.next_task);
            submits.for_each(assert_submit);
        }
        Kind::CompleteTasks(batch) => {
            let next = batch.tasks.iter().flat_map(|complete| &complete.next_task);
            next.for_each(assert_submit);
        }
        Kind::PutSchedule(put) => {
            let schedule = put.schedule.iter();
            schedule
                .flat_map(|schedule| &schedule.task)
                .for_each(assert_submit);
        }
        Kind::Claim(claim) => {
            assert!(claim.queues.len() <= 100);
            claim.queues.iter().for_each(|queue| assert_name(queue));
            assert_name(&claim.override_current_state);
        }
        Kind::ClaimTasks(batch) => assert!((1..=1000).contains(&batch.max_tasks)),
        Kind::Update(update) => {
            assert!(update.payload.len() <= MAX_PAYLOAD && update.timeout_s >= 0);
            assert_name(&update.new_state);
            assert_name(&update.auto_target_state);
        }
        _ => {}
    }
}
