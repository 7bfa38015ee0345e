//! Tasks that fail again after their count of failed attempts was reset, by a requeue, a saved step or a move. The statistics
//! count each of those failures as a first one, so incidents subtract them to count distinct tasks.

use std::collections::BTreeMap;

use super::entry::FailureEntry;
use crate::store::rows::Name;

const MINUTE_NS: i64 = 60_000_000_000;
/// The maximum number of entries. The newest are kept.
const MAX_ENTRIES: usize = 20_000;

/// Task counts by the minute of the failure, the minute of the previous failure, and the queue.
#[derive(Default)]
pub struct RepeatedFailures(BTreeMap<(i64, i64, Name), u64>);

impl RepeatedFailures {
    pub(super) fn record(&mut self, before: Option<&FailureEntry>, after: &FailureEntry) {
        let is_first =
            before.is_none_or(|it| it.extras.failures == 0) && after.extras.failures == 1;
        let reset = before.filter(|it| !it.requeued.is_empty() || it.extras.steps.is_some());
        let previous_ns = reset.map(|it| it.failed_ns).or(after.failed_before_move_ns);
        if is_first && let Some(previous_ns) = previous_ns {
            let key = (
                after.failed_ns / MINUTE_NS,
                previous_ns / MINUTE_NS,
                after.queue.clone(),
            );
            *self.0.entry(key).or_default() += 1;
            if self.0.len() > MAX_ENTRIES {
                self.0.pop_first();
            }
        }
    }

    /// The number of a queue's repeated failures in a period that also contains the previous failure.
    pub fn count_between(&self, queue: &str, since_ns: i64, until_ns: i64) -> u64 {
        let first = since_ns / MINUTE_NS;
        self.0
            .range((first, first, Name::default())..)
            .take_while(|((minute, ..), _)| *minute < until_ns / MINUTE_NS)
            .filter(|((_, previous, name), _)| *previous >= first && **name == *queue)
            .map(|(_, tasks)| tasks)
            .sum()
    }
}
