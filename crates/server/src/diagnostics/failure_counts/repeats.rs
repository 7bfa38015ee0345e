//! Tasks that fail again after their count of failed attempts was reset, by a requeue or a saved step. The statistics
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
    pub(super) fn record(&mut self, before: &FailureEntry, after: &FailureEntry) {
        let was_reset = !before.requeued.is_empty() || before.extras.steps.is_some();
        if was_reset && (before.extras.failures, after.extras.failures) == (0, 1) {
            let key = (
                after.failed_ns / MINUTE_NS,
                before.failed_ns / MINUTE_NS,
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
