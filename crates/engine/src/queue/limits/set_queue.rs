//! Set queue: changes a queue's settings.

use bytes::Bytes;
use corndogs_protocol::queue_settings::SCALARS;
use prost::Message;

use super::set_limit::check_settings;
use super::setting_limits::{self, Plan};
use super::{max_wait, partial_pauses, pause_limit, set_stage};
use crate::now::Now;
use crate::proto::durable::{QueueSettings, Regrouping, SetQueue};
use crate::queue::base::document;
use crate::queue::base::step::{Step, reject};
use crate::queue::{Outcome, Rejection};
use crate::store::controls::MAX_WEIGHTS;
use crate::store::reserved::{PACES, SETTINGS};
use crate::store::rows::group_key;
use crate::store::{Change, StoreError, View};
use crate::version::{self, Gate};

/// The maximum number of queues with settings. All settings are kept in memory.
const MAX_QUEUES: usize = 10_000;

pub(crate) fn step(view: &impl View, now: Now, mut set: SetQueue) -> Result<Step, StoreError> {
    let controls = view.controls();
    let before = controls.get(&set.queue).map(|control| &control.settings);
    if before.is_none() && controls.len() >= MAX_QUEUES {
        return Ok(reject(Rejection::TooManyQueues {
            limit: MAX_QUEUES as u64,
        }));
    }
    let queue = set.queue.clone();
    let before = before.cloned().unwrap_or_default();
    let mut after = before.clone();
    let applied = partial_pauses::apply(now, &mut after, &set);
    if let Err(rejection) = applied.and_then(|()| set_stage::apply(view, &mut after, &set)) {
        return Ok(reject(rejection));
    }
    let mut limits = Plan::new(view, view.header().version);
    let limits_outcome = limits.apply(&set)?;
    set.max_claims_per_s = setting_limits::requested_pace(view, &set);
    let after = merge_settings(after, now, set);
    let checked = check_grouping(view, &queue, &before, after)
        .and_then(|after| max_wait::apply_settings(view, &queue, &before, after));
    let after = match checked {
        Ok(after) => after,
        Err(refusal) => return Ok(reject(refusal)),
    };
    if let Err(rejection) = limits_outcome {
        return Ok(reject(rejection));
    }
    let mut changes = limits.into_changes();
    // The rate limiter's state is deleted first, because it can't exist without the settings.
    if after.max_claims_per_s == 0 {
        changes.extend(document_change(view, PACES, &queue, None));
    }
    changes.extend(settings_change(view, &queue, &after));
    Ok((Outcome::Queue(Box::new(after)), changes))
}

/// Validates the new settings, and marks the queue for regrouping if its grouping or ordering changes.
fn check_grouping(
    view: &impl View,
    queue: &str,
    before: &QueueSettings,
    mut after: QueueSettings,
) -> Result<QueueSettings, Rejection> {
    check_groups(view, queue, before, &mut after)?;
    let limits_groups = before.max_in_flight_per_group == 0
        && after.max_in_flight_per_group > 0
        && !after.group_by.is_empty()
        && super::grouping::needs_padding(view, queue, 1);
    if after.group_by != before.group_by
        || after.order_by != before.order_by
        || limits_groups
        || set_stage::releasing_stages(&after).ne(set_stage::releasing_stages(before))
    {
        // Starts from the first task, even if the tasks are still being moved after an earlier change.
        let has_tasks = view.counts().queue(queue).is_some();
        after.regrouping = has_tasks.then(Regrouping::default);
    }
    Ok(after)
}

/// Rejects new settings that need groups which the queue lacks, and resets the existing ones.
fn check_groups(
    view: &impl View,
    queue: &str,
    before: &QueueSettings,
    after: &mut QueueSettings,
) -> Result<(), Rejection> {
    if !view.has(version::LIMITS) {
        return Ok(());
    }
    let is_ours = after.order_by != before.order_by;
    let field = if is_ours { "order_by" } else { "group_by" };
    check_settings(view, queue, after, field)?;
    if after.is_fair && after.group_by.is_empty() {
        if !before.is_fair {
            return Err(Rejection::NoGroups {
                queue: queue.into(),
            });
        }
        after.is_fair = false;
    }
    if after.max_waiting_per_group > 0 && after.group_by.is_empty() {
        if before.max_waiting_per_group != after.max_waiting_per_group {
            return Err(Rejection::Requires {
                field: "max_waiting_per_group".into(),
                required: "group_by".into(),
            });
        }
        after.max_waiting_per_group = 0;
    }
    if after.weights.len() > MAX_WEIGHTS {
        return Err(Rejection::TooManyLimits {
            what: "weights per queue".into(),
            limit: MAX_WEIGHTS as u64,
        });
    }
    Ok(())
}

/// Returns the changes that convert the settings of queues to a later cluster version.
pub(crate) fn raise_version(view: &impl View, version: u32) -> Vec<Change> {
    let adds = |gate: Gate| !view.has(gate) && gate.is_in(version);
    let (mut limits, mut changes) = (Plan::new(view, version), Vec::new());
    for (queue, control) in view.controls().iter() {
        let before = &control.settings;
        // From this version on, a task's group falls back to its run if its metadata has no such key.
        let regroups = adds(version::GROUPS_BY_RUN)
            && before.group_by == "run"
            && view.counts().queue(queue).is_some();
        let has_converted_pace = adds(version::ONE_RATE_LIMIT)
            && before.max_claims_per_s > 0
            && limits.convert_pace(queue, before.max_claims_per_s);
        if !regroups && !has_converted_pace {
            continue;
        }
        let mut after = before.clone();
        if regroups {
            after.regrouping = Some(Regrouping::default());
        }
        if has_converted_pace {
            after.max_claims_per_s = 0;
            changes.extend(document_change(view, PACES, queue, None));
        }
        changes.extend(settings_change(view, queue, &after));
    }
    changes.extend(limits.into_changes());
    changes
}

/// Returns the changes that resume queues, functions and states whose pause has expired.
pub(crate) fn resume_due(view: &impl View, now: Now) -> Vec<Change> {
    let due = view.controls().expired_pauses(now.steady_ns);
    let changes = due.filter_map(|queue| {
        let mut settings = view.controls().get(queue)?.settings.clone();
        let has_expired = |until_ns: i64| (1..=now.steady_ns).contains(&until_ns);
        for pauses in [&mut settings.paused_functions, &mut settings.paused_states] {
            pauses.retain(|_, pause| !has_expired(pause.until_ns));
        }
        if has_expired(settings.paused_until_ns) {
            settings = without_pause(settings);
        }
        settings_change(view, queue, &settings)
    });
    changes.collect()
}

fn without_pause(settings: QueueSettings) -> QueueSettings {
    QueueSettings {
        is_paused: false,
        paused_since_ns: 0,
        paused_until_ns: 0,
        pause_reason: String::new(),
        ..settings
    }
}

/// Returns the change that stores a queue's settings, or `None` if they are unchanged. Settings that consist only of
/// defaults are not stored.
pub(crate) fn settings_change(
    view: &impl View,
    queue: &str,
    settings: &QueueSettings,
) -> Option<Change> {
    let is_plain = *settings == QueueSettings::default();
    let after = (!is_plain).then(|| settings.encode_to_vec().into());
    document_change(view, SETTINGS, queue, after)
}

/// Returns the changes that apply `earlier` to the timestamps in queue settings.
pub(crate) fn shift_timestamps(view: &impl View, earlier: impl Fn(&mut i64)) -> Vec<Change> {
    let queues = view.controls().iter();
    let changes = queues.filter_map(|(queue, control)| {
        let mut settings = control.settings.clone();
        earlier(&mut settings.paused_since_ns);
        let functions = settings.paused_functions.values_mut();
        for pause in functions.chain(settings.paused_states.values_mut()) {
            earlier(&mut pause.since_ns);
        }
        let is_same = settings == control.settings;
        settings_change(view, queue, &settings).filter(|_| !is_same)
    });
    changes.collect()
}

fn document_change(
    view: &impl View,
    kind: u8,
    queue: &str,
    after: Option<Bytes>,
) -> Option<Change> {
    let is_news = view.documents().get(kind, queue) != after.as_ref();
    is_news.then(|| document::replace(view, kind, queue, after))
}

fn merge_settings(mut settings: QueueSettings, now: Now, set: SetQueue) -> QueueSettings {
    for setting in SCALARS {
        if let Some(value) = setting.command.get(&set) {
            setting
                .stored
                .set(&mut settings, value.max(*setting.range().start()));
        }
    }
    match set.is_paused {
        Some(true) => {
            if !settings.is_paused {
                settings.paused_since_ns = now.wall_ns;
            }
            settings.is_paused = true;
            let pause = pause_limit::new_pause(now, set.pause_s, "");
            settings.paused_until_ns = pause.map_or(0, |pause| pause.until_ns);
        }
        Some(false) => settings = without_pause(settings),
        None => {}
    }
    if let Some(reason) = set.pause_reason.filter(|_| settings.is_paused) {
        settings.pause_reason = reason;
    }
    settings.group_by = set.group_by.unwrap_or(settings.group_by);
    for (group, weight) in set.weights {
        let group = group_key::join([group.as_str()]);
        match weight {
            0 | 1 => drop(settings.weights.remove(&group)),
            weight => drop(settings.weights.insert(group, weight)),
        }
    }
    if let Some(order_by) = set.order_by {
        settings.order_by = order_by.keys;
    }
    if let Some(backoff) = set.default_backoff {
        settings.default_backoff = Some(backoff).filter(|backoff| backoff.initial_s > 0);
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{MemoryStore, ViewMut};

    fn limited(queue: &str) -> SetQueue {
        SetQueue {
            queue: queue.into(),
            max_in_flight: Some(1),
            ..SetQueue::default()
        }
    }

    /// The number of queues with settings is limited, but existing settings can still be changed.
    #[test]
    fn so_many_queues_have_settings_and_no_more() {
        let mut store = MemoryStore::new();
        for number in 0..MAX_QUEUES {
            let (_, changes) = step(&store, Now::from_ns(1), limited(&number.to_string())).unwrap();
            for change in changes {
                store.record(change).unwrap();
            }
        }
        let (outcome, changes) = step(&store, Now::from_ns(1), limited("another")).unwrap();
        let limit = MAX_QUEUES as u64;
        assert_eq!(
            outcome,
            Outcome::Refused(Rejection::TooManyQueues { limit })
        );
        assert!(changes.is_empty());
        let paused = SetQueue {
            is_paused: Some(true),
            ..limited("7")
        };
        let (outcome, changes) = step(&store, Now::from_ns(1), paused).unwrap();
        assert!(matches!(outcome, Outcome::Queue(settings) if settings.is_paused));
        assert_eq!(changes.len(), 1);
    }
}
