//! Set stage: changes the stored settings of one stage. Its concurrency and rate are [limits](super::setting_limits).

use super::setting_limits::SettingLimits;
use crate::proto::durable::{QueueSettings, SetQueue, SetStage, StageSettings};
use crate::queue::Rejection;
use crate::store::View;

/// The maximum number of a queue's stages with settings.
const MAX_STAGES: usize = 100;

pub(super) fn apply(
    view: &impl View,
    settings: &mut QueueSettings,
    set: &SetQueue,
) -> Result<(), Rejection> {
    let Some(change) = set.stage.as_ref().filter(|it| !it.stage.is_empty()) else {
        return Ok(());
    };
    let before = count_stages(settings, &SettingLimits::of(view, &set.queue));
    let stage = settings.stages.remove(&change.stage);
    let stage = merge(stage.filter(|_| !change.clear).unwrap_or_default(), change)?;
    if stage != StageSettings::default() {
        settings.stages.insert(change.stage.clone(), stage);
    }
    // `SetLimit` can exceed the maximum, which must not prevent changes to the existing stages.
    if count_stages(settings, &SettingLimits::after(view, set)) > before.max(MAX_STAGES) {
        return Err(Rejection::TooManyLimits {
            what: "stages with settings per queue".into(),
            limit: MAX_STAGES as u64,
        });
    }
    Ok(())
}

fn count_stages(settings: &QueueSettings, limits: &SettingLimits) -> usize {
    let limited = limits.stages.keys();
    let only_limited = limited.filter(|stage| !settings.stages.contains_key(*stage));
    settings.stages.len() + only_limited.count()
}

fn merge(stage: StageSettings, set: &SetStage) -> Result<StageSettings, Rejection> {
    let max_wait_s = set.max_wait_s.unwrap_or(stage.max_wait_s).max(0);
    let after_max_wait = match &set.after_max_wait {
        Some(state) if max_wait_s == 0 && !state.is_empty() => {
            return Err(Rejection::Requires {
                field: "stage.after_max_wait".into(),
                required: "max_wait".into(),
            });
        }
        _ if max_wait_s == 0 => String::new(),
        Some(state) => state.clone(),
        None => stage.after_max_wait,
    };
    let backoff = set.backoff.or(stage.backoff);
    let acceptable_wait_s = set.acceptable_wait_s.unwrap_or(stage.acceptable_wait_s);
    Ok(StageSettings {
        max_attempts: set.max_attempts.unwrap_or(stage.max_attempts).max(0),
        backoff: backoff.filter(|backoff| backoff.initial_s > 0),
        claim_timeout_s: set.claim_timeout_s.unwrap_or(stage.claim_timeout_s).max(0),
        time_limit_s: set.time_limit_s.unwrap_or(stage.time_limit_s).max(0),
        acceptable_wait_s: acceptable_wait_s.max(-1),
        max_wait_s,
        after_max_wait,
        releases_key: set.releases_key.unwrap_or(stage.releases_key),
    })
}

/// The stages whose waiting tasks hold no ordering key; none if the queue is not ordered.
pub(super) fn releasing_stages(settings: &QueueSettings) -> impl Iterator<Item = &String> {
    let is_ordered = !settings.order_by.is_empty();
    let stages = settings.stages.iter();
    let releasing = stages.filter(move |(_, stage)| is_ordered && stage.releases_key);
    releasing.map(|(name, _)| name)
}
