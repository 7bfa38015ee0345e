//! Recognizes the limits in which the server stores the settings of queues and stages.

use crate::proto::durable;
use crate::proto::v1alpha1::Limit;
use crate::queue::limits::setting_limits;
use crate::store::keyed_limits;

/// The queue whose rate limit this limit enforces, or the rate limit or concurrency of one of its stages.
pub fn owning_queue(limit: &Limit) -> Option<&str> {
    let queue = limit.queues.first()?;
    (limit.amount() > 0 && is_setting(limit)).then_some(queue.as_str())
}

/// Whether this is an ordinary limit whose name a setting might take, if that were saved first.
pub fn resembles_setting(limit: &Limit) -> bool {
    let has_suffix = limit.name.ends_with("-rate-limit") || limit.name.ends_with("-concurrency");
    has_suffix && (limit.amount() > 0 || !limit.by.is_empty()) && !is_setting(limit)
}

fn is_setting(limit: &Limit) -> bool {
    let kept = durable::Limit {
        queues: limit.queues.clone(),
        stage: limit.stage.clone(),
        by: limit.by.clone(),
        unit: limit.unit.clone(),
        per_s: limit.per,
        ..durable::Limit::default()
    };
    setting_limits::is_setting(&keyed_limits::Limit::new(limit.name.as_str().into(), kept))
}
