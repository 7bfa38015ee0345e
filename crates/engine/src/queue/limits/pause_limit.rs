//! Pause limit: temporarily blocks claims of the tasks that a limit covers, for one key or for all keys.

use super::consumption::limits_in_stage;
use super::set_limit::is_within;
use crate::now::Now;
use crate::proto::durable::{self, LimitKey, LimitPause, PauseLimit};
use crate::queue::base::document;
use crate::queue::base::step::{Step, reject};
use crate::queue::{Outcome, Rejection};
use crate::store::keyed_limits::{Limit, NS_PER_S};
use crate::store::reserved::LIMITS;
use crate::store::rows::{Task, group_key};
use crate::store::{Change, StoreError, View, limit_capacity};

pub(crate) fn step(view: &impl View, now: Now, asked: PauseLimit) -> Result<Step, StoreError> {
    let limit = view.controls().limits().get(&asked.name).cloned();
    let Some(limit) = limit.filter(|limit| {
        limit.kept.number == asked.checked_number && is_within(limit, &asked.checked_queues)
    }) else {
        return Ok((Outcome::Limit { is_known: false }, Vec::new()));
    };
    let pause = new_pause(now, asked.pause_s, &asked.reason);
    let changes = match asked.key.as_str() {
        "" => {
            // A worker's pause of a limit without keys is stored under the empty key.
            let all_keys = asked.all_keys || limit.depth() == 0;
            let resumes_keys = all_keys && pause.is_none() && limit.kept.pauses_keys;
            let kept = durable::Limit {
                resumed: limit.kept.resumed + u64::from(resumes_keys),
                pause: merge_pauses(limit.kept.pause.clone(), pause),
                ..limit.kept.clone()
            };
            vec![document::write(view, LIMITS, limit.name.clone(), &kept)]
        }
        text => {
            let key = group_key::from_text(text);
            if group_key::depth(&key) != limit.depth() {
                return Ok(reject(Rejection::OtherKey {
                    field: "key".into(),
                    key: text.into(),
                    by: limit.kept.by.join("/").into(),
                }));
            }
            pause_key(view, &limit, &key, pause)?
        }
    };
    Ok((Outcome::Limit { is_known: true }, changes))
}

/// The changes that pause one key of a limit, or resume it.
fn pause_key(
    view: &impl View,
    limit: &Limit,
    key: &str,
    pause: Option<LimitPause>,
) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    if !limit.kept.pauses_keys {
        let kept = durable::Limit {
            pauses_keys: true,
            ..limit.kept.clone()
        };
        changes.push(document::write(view, LIMITS, limit.name.clone(), &kept));
    }
    let known = limit_capacity::load_key_state(view, limit, key)?;
    let before = limit_capacity::pause_of_key(limit, &known).cloned();
    let pause = pause.map(|pause| LimitPause {
        resumed: limit.kept.resumed,
        ..pause
    });
    let kept = LimitKey {
        pause: merge_pauses(before, pause),
        ..known
    };
    changes.extend(limit_capacity::save_key_state(view, limit, key, &kept)?);
    Ok(changes)
}

/// Returns the changes that temporarily pause this task's key in each of the named limits. Names of limits that don't
/// apply to the task are ignored.
pub(crate) fn pause_for_task(
    view: &impl View,
    now: Now,
    task: &Task,
    names: &[String],
    pause_s: i64,
    reason: &str,
) -> Result<Vec<Change>, StoreError> {
    let mut changes = Vec::new();
    for (limit, key) in limits_in_stage(view, task, task.stage()) {
        if names.iter().any(|name| *name == *limit.name) {
            let pause = new_pause(now, pause_s, reason);
            changes.extend(pause_key(view, limit, key, pause)?);
        }
    }
    Ok(changes)
}

/// Returns a pause that starts now, or `None` if the duration is not positive.
pub(crate) fn new_pause(now: Now, pause_s: i64, reason: &str) -> Option<LimitPause> {
    (pause_s > 0).then(|| LimitPause {
        until_ns: now
            .steady_ns
            .saturating_add(pause_s.saturating_mul(NS_PER_S)),
        reason: reason.to_owned(),
        ..LimitPause::default()
    })
}

/// A new pause never shortens a longer one. If `after` is `None`, any existing pause ends.
fn merge_pauses(before: Option<LimitPause>, after: Option<LimitPause>) -> Option<LimitPause> {
    match (before, after) {
        (Some(before), Some(after)) if before.until_ns > after.until_ns => Some(before),
        (_, after) => after,
    }
}
