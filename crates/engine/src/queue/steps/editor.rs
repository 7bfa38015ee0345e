//! Changes the steps of one task, and keeps the task's totals and suspension consistent with them.

use std::sync::Arc;

use bytes::Bytes;

use super::{MAX_NAMES, MAX_TOTAL_BYTES, rows};
use crate::now::Now;
use crate::queue::Rejection;
use crate::store::rows::{Name, OpenWait, StepRow, StepSource, StepTotals, StepValue, Task};
use crate::store::{Change, StoreError};

/// The number of steps that remain in an archived task's timeline.
const MAX_TIMELINE_STEPS: usize = 100;

/// Planned changes to a task's steps. Each name may be changed once.
pub(crate) struct StepEditor {
    now: Now,
    before: Arc<Task>,
    /// The new row, apart from its totals.
    pub task: Task,
    /// The new totals.
    pub totals: StepTotals,
    changes: Vec<Change>,
}

impl StepEditor {
    pub fn new(now: Now, before: Arc<Task>) -> Self {
        Self {
            now,
            task: Task::clone(&before),
            totals: before.extras.steps.as_deref().cloned().unwrap_or_default(),
            before,
            changes: Vec::new(),
        }
    }

    /// Rejects additions that would exceed the limits of a task.
    pub fn check_capacity(&self, names: usize, bytes: usize) -> Result<(), Rejection> {
        if self.totals.names as usize + names > MAX_NAMES as usize {
            return Err(Rejection::TooManySteps { limit: MAX_NAMES });
        }
        if self.totals.bytes + bytes as u64 > MAX_TOTAL_BYTES {
            return Err(Rejection::StepsTooLarge {
                limit: MAX_TOTAL_BYTES,
            });
        }
        Ok(())
    }

    /// Stores a row in place of the name's open wait, if it has one.
    pub fn put(&mut self, replaced: Option<OpenWait>, row: &StepRow) -> Result<(), StoreError> {
        match replaced {
            Some(wait) => self
                .changes
                .push(rows::remove(self.task.seq, &StepRow::Open(wait))?),
            None => self.totals.names += 1,
        }
        self.changes.push(rows::insert(self.task.seq, row)?);
        Ok(())
    }

    /// Writes the value of a name that has none, and resumes the task if that was the last value that it needed.
    pub fn write(
        &mut self,
        name: Name,
        wait: Option<OpenWait>,
        source: StepSource,
        value: Bytes,
    ) -> Result<StepValue, StoreError> {
        let step = StepValue {
            name,
            number: self.totals.values,
            value,
            source,
            at_ns: self.now.wall_ns,
            attempt: self.task.attempt,
            child: wait.as_ref().and_then(|wait| wait.child),
        };
        if wait.as_ref().is_some_and(|wait| self.before.awaits(wait)) {
            self.totals.missing = self.totals.missing.saturating_sub(1);
            if self.totals.missing == 0 {
                // Time spent suspended doesn't count as waiting for a worker.
                self.task.delay(self.now, self.now.wall_ns);
            }
        }
        self.put(wait, &StepRow::Written(step.clone()))?;
        self.totals.values += 1;
        self.totals.bytes += step.value.len() as u64;
        self.add_to_timeline(step.clone());
        Ok(step)
    }

    fn add_to_timeline(&mut self, mut step: StepValue) {
        step.value = Bytes::new();
        if let StepSource::Child { error, .. } = &mut step.source {
            *error = Name::default();
        }
        if self.totals.timeline.len() == MAX_TIMELINE_STEPS {
            self.totals.timeline.remove(0);
        }
        self.totals.timeline.push(step);
    }

    /// Writes the value of a wait whose deadline has passed.
    pub fn time_out(&mut self, wait: OpenWait) -> Result<StepValue, StoreError> {
        self.write(
            wait.name.clone(),
            Some(wait),
            StepSource::Timeout,
            Bytes::new(),
        )
    }

    /// Times out the waits that are due, earliest first. Returns their values, and the other waits.
    pub fn time_out_due(
        &mut self,
        waits: Vec<OpenWait>,
    ) -> Result<(Vec<StepValue>, Vec<OpenWait>), StoreError> {
        let (mut due, open): (Vec<_>, _) =
            waits.into_iter().partition(|wait| wait.is_due(self.now));
        due.sort_by_key(|wait| wait.deadline.map(|deadline| deadline.steady_ns));
        let values = due.into_iter().map(|wait| self.time_out(wait));
        Ok((values.collect::<Result<_, _>>()?, open))
    }

    /// Delays the task until the earliest deadline of the waits, or indefinitely.
    pub fn delay_until_first_deadline(&mut self, waits: &[OpenWait]) {
        let deadlines = waits.iter().filter_map(|wait| wait.deadline);
        let first = deadlines.min_by_key(|deadline| deadline.steady_ns);
        self.task.is_delayed = true;
        self.task.not_before_ns = first.map_or(0, |deadline| deadline.wall_ns);
        self.task.timed_from = first.unwrap_or(Now {
            wall_ns: i64::MAX,
            steady_ns: i64::MAX,
        });
    }

    /// Gives the task all its attempts again, since it has made progress.
    pub fn reset_failures(&mut self) {
        if self.task.extras.failures > 0 && !self.task.is_dead() {
            self.task.extras = self.task.extras.with(|extras| extras.failures = 0);
        }
    }

    /// Returns the task's new row, and all changes.
    pub fn finish(mut self) -> (Arc<Task>, Vec<Change>) {
        let totals = Some(Box::new(self.totals));
        self.task.extras = self.task.extras.with(|extras| extras.steps = totals);
        let after = Arc::new(self.task);
        self.changes.push(Change::Amend {
            before: self.before,
            after: after.clone(),
        });
        (after, self.changes)
    }
}
