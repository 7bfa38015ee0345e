//! Fail: a worker releases its lease and reports an error.

mod overruns;

use std::sync::Arc;

use self::overruns::locate_overrun;
use crate::now::Now;
use crate::proto::durable::{self, Fail};
use crate::queue::base::lookup::{Lookup, find_already_failed, find_unsuspended};
use crate::queue::base::payloads;
use crate::queue::base::step::{Step, reject};
use crate::queue::handlers::reports;
use crate::queue::limits::{consumption, pause_limit};
use crate::queue::rules::release::{Retry, to_released_by, with_error, zero_usage};
use crate::queue::rules::requested_retries::to_requested_retry;
use crate::queue::rules::{retry_policy, transition};
use crate::queue::steps::failures;
use crate::queue::{Outcome, TaskRow};
use crate::store::keyed_limits::NS_PER_S;
use crate::store::rows::{ErrorDetails, TransitionKind};
use crate::store::{Change, StoreError, View};

pub(crate) fn step(view: &impl View, now: Now, fail: Fail) -> Result<Step, StoreError> {
    let before = match find_unsuspended(view, fail.target.as_ref())? {
        Lookup::Live(task) if task.is_in_flight() => task,
        Lookup::Live(_) | Lookup::Nothing => {
            if let Some(step) = locate_overrun(view, &fail)? {
                return Ok(step);
            }
            let before = find_already_failed(view, fail.target.as_ref())?;
            return Ok((Outcome::Task(before), Vec::new()));
        }
        Lookup::Refused(refusal) => return Ok(reject(refusal)),
    };
    let retry = match fail.retry_after_s {
        seconds if seconds < 0 => Retry::Never,
        seconds if fail.not_tried => Retry::Untried(seconds),
        0 => Retry::ByBackoff,
        seconds => Retry::AfterSeconds(seconds),
    };
    let policy = retry_policy::for_failure(view, &before, &fail);
    let after = match fail.retry_at_ns {
        0 => to_released_by(view, now, &before, TransitionKind::Failed, &retry, &policy),
        due_ns => to_requested_retry(view, now, &before, due_ns),
    };
    let mut after = with_error(after, &fail.message);
    if !fail.payload.is_empty() {
        after.payload = payloads::detach(&fail.payload);
    }
    if !before.is_reserved() {
        reports::end_attempt(&mut after, fail.target.as_ref());
    }
    if let Some(details) = fail.error_details {
        let details = Some(to_stored(&details));
        after.extras = after.extras.with(|extras| extras.error_details = details);
    }
    let mut used = fail.used;
    if fail.not_tried {
        used = zero_usage(&before).chain(used).collect();
    }
    after.extras = consumption::with_used_costs(&after.extras, used);
    let pause_s = match fail.retry_after_s {
        0 if fail.fallback_backoff.is_some() => {
            let delay_ns = policy.delay_ns(&before, &retry, after.extras.failures);
            (delay_ns.unwrap_or(0) / NS_PER_S).max(1)
        }
        seconds => seconds,
    };
    let limits = &fail.pause_limits;
    let mut changes =
        pause_limit::pause_for_task(view, now, &before, limits, pause_s, &fail.message)?;
    let (after, steps) = failures::record_uncaught(view, after, &fail.failed_step)?;
    changes.extend(steps);
    let after = Arc::new(transition::with_operator(after, &fail.operator));
    let outcome = Outcome::Task(Some(TaskRow::Live(after.clone())));
    // Recorded after the pauses, because ending the attempt charges the same limits.
    changes.push(Change::Fail { before, after });
    Ok((outcome, changes))
}

fn to_stored(details: &durable::ErrorDetails) -> Box<ErrorDetails> {
    Box::new(ErrorDetails {
        error_type: details.error_type.as_str().into(),
        location: details.location.as_str().into(),
        stack_trace: details.stack_trace.as_str().into(),
    })
}
