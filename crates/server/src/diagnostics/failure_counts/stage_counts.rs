//! Counts of a cause's tasks by stage.

use std::collections::BTreeMap;

use super::entry::FailureEntry;
use crate::store::rows::{DEFAULT_STATES, Name, is_custom_state};

/// The dead and retried tasks of each stage. The default stage is not stored, so most queues need no memory.
#[derive(Default)]
pub struct StageCounts(BTreeMap<Name, (u64, u64)>);

impl StageCounts {
    pub(super) fn change(&mut self, task: &FailureEntry, by: i64) {
        if !is_custom_state(&task.stage) {
            return;
        }
        let (dead, retried) = self.0.entry(task.stage.clone()).or_default();
        match task.is_dead {
            true => *dead = dead.saturating_add_signed(by),
            false => *retried = retried.saturating_add_signed(by),
        }
        if *dead + *retried == 0 {
            self.0.remove(&task.stage);
        }
    }

    /// Each stage with its dead and retried tasks. The rest of the given totals is in the default stage.
    pub(super) fn with_default(&self, mut dead: u64, mut retried: u64) -> Vec<(&str, u64, u64)> {
        let mut stages = Vec::new();
        for (stage, counts) in &self.0 {
            dead = dead.saturating_sub(counts.0);
            retried = retried.saturating_sub(counts.1);
            stages.push((&**stage, counts.0, counts.1));
        }
        if !stages.is_empty() && dead + retried > 0 {
            stages.push((&DEFAULT_STATES.0, dead, retried));
        }
        stages
    }
}
