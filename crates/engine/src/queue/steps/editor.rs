//! Changes the steps of one task, and keeps the task's totals and suspension consistent with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{MAX_NAMES, MAX_TOTAL_BYTES, rows};
use crate::now::Now;
use crate::proto::durable::OnCancel;
use crate::queue::Rejection;
use crate::queue::base::lookup::Lookup;
use crate::queue::base::step::{Step, reject};
use crate::store::rows::{
    Cancellation, Name, OpenWait, StepOrder, StepRow, StepSource, StepState, StepTotals, StepValue,
    Task, ValueDetails, WaitTotals,
};
use crate::store::{Change, StoreError, View};
use crate::version;

/// The number of steps that remain in an archived task's timeline.
const MAX_TIMELINE_STEPS: usize = 100;

/// The reason why planned changes are discarded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl EditError {
    pub fn into_step(self) -> Result<Step, StoreError> {
        match self {
            Self::Rejected(rejection) => Ok(reject(rejection)),
            Self::Store(error) => Err(error),
        }
    }
}

/// Planned changes to a task's steps. Reads through the editor see them.
pub(crate) struct StepEditor<'a> {
    pub view: &'a dyn View,
    pub now: Now,
    before: Arc<Task>,
    /// The new row, apart from the next four fields.
    pub task: Task,
    pub totals: StepTotals,
    pub state: StepState,
    pub cancellation: Cancellation,
    pub waits: WaitTotals,
    /// The rows that were read or changed.
    rows: BTreeMap<Name, Option<StepRow>>,
    /// For each topic, the key of the last message that was taken.
    pub(super) taken_messages: BTreeMap<Name, Name>,
    pub changes: Vec<Change>,
}

impl<'a> StepEditor<'a> {
    pub fn new(view: &'a dyn View, before: Arc<Task>) -> Self {
        let totals = before.extras.steps.as_deref().cloned().unwrap_or_default();
        let mut state = before
            .extras
            .step_state
            .as_deref()
            .cloned()
            .unwrap_or_default();
        state.next_number = state.next_number.max(totals.values);
        Self {
            view,
            now: view.header().now,
            task: Task::clone(&before),
            totals,
            state,
            cancellation: before.extras.cancellation,
            waits: before.extras.waits.as_deref().copied().unwrap_or_default(),
            before,
            rows: BTreeMap::new(),
            taken_messages: BTreeMap::new(),
            changes: Vec::new(),
        }
    }

    /// Edits a command's target, if it exists.
    pub fn of_target(view: &'a dyn View, found: Lookup) -> Result<Option<Self>, Rejection> {
        match found {
            Lookup::Live(task) => Ok(Some(Self::new(view, task))),
            Lookup::Nothing => Ok(None),
            Lookup::Refused(rejection) => Err(rejection),
        }
    }

    pub fn has_recovery(&self) -> bool {
        self.view.has(version::STEP_RECOVERY)
    }

    pub fn has_order(&self) -> bool {
        self.view.has(version::STEP_ORDER)
    }

    /// All rows, in the order of their names.
    pub fn scan(&mut self) -> Result<impl Iterator<Item = &StepRow>, StoreError> {
        let stored = self
            .before
            .extras
            .steps
            .as_ref()
            .map_or(0, |steps| steps.names);
        for row in rows::scan(self.view, self.before.seq, stored)? {
            self.rows.entry(row.name().clone()).or_insert(Some(row));
        }
        Ok(self.rows.values().flatten())
    }

    pub fn get(&mut self, name: &str) -> Result<Option<StepRow>, StoreError> {
        if let Some(row) = self.rows.get(name) {
            return Ok(row.clone());
        }
        let row = rows::get(self.view, &self.before, name)?;
        self.rows.insert(name.into(), row.clone());
        Ok(row)
    }

    /// The name's row, unless it has a value.
    pub fn get_open(&mut self, name: &str) -> Result<Option<OpenWait>, StoreError> {
        Ok(match self.get(name)? {
            Some(StepRow::Open(wait)) => Some(wait),
            _ => None,
        })
    }

    /// The name's value or pending step.
    pub fn get_value(&mut self, name: &str) -> Result<Option<StepValue>, StoreError> {
        Ok(self.get(name)?.and_then(|row| row.to_value()))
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

    /// Checks the capacity for a name and its value.
    pub fn check_fits(&mut self, name: &str, bytes: usize) -> Result<(), EditError> {
        let is_new = self.get(name)?.is_none();
        Ok(self.check_capacity(is_new.into(), bytes)?)
    }

    /// Removes the name's row, if it has one.
    pub fn remove(&mut self, name: &str) -> Result<(), StoreError> {
        let Some(row) = self.get(name)? else {
            return Ok(());
        };
        self.totals.names -= 1;
        if let Some(step) = row.to_value() {
            self.totals.values -= 1;
            self.totals.bytes -= step.value.len() as u64;
            self.totals
                .timeline
                .retain(|other| other.number != step.number);
        }
        self.changes
            .push(rows::remove(&rows::row_key(self.task.seq, name), &row)?);
        self.rows.insert(name.into(), None);
        Ok(())
    }

    /// Stores a row in place of the name's previous one.
    pub fn put(&mut self, row: StepRow) -> Result<(), StoreError> {
        self.remove(row.name())?;
        self.totals.names += 1;
        if let Some(step) = row.to_value() {
            self.totals.values += 1;
            self.totals.bytes += step.value.len() as u64;
            self.state.next_number = self.state.next_number.max(step.number.saturating_add(1));
            self.add_to_timeline(step);
        } else if let StepRow::Open(OpenWait {
            deadline: Some(deadline),
            ..
        }) = &row
            && self.has_order()
        {
            self.waits.next_deadline_ns = self.waits.next_deadline_ns.min(deadline.steady_ns);
        }
        self.changes.push(rows::insert(
            rows::row_key(self.task.seq, row.name()),
            &row,
        )?);
        self.rows.insert(row.name().clone(), Some(row));
        Ok(())
    }

    /// A wait that begins now, and on which the task is not suspended.
    pub fn new_wait(&self, name: &str) -> OpenWait {
        OpenWait {
            name: name.into(),
            since_ns: self.now.wall_ns,
            values_before: self.state.next_number,
            ..OpenWait::default()
        }
    }

    pub fn deadline_after(&self, delay_ns: i64) -> Now {
        Now {
            wall_ns: self.now.wall_ns.saturating_add(delay_ns),
            steady_ns: self.now.steady_ns.saturating_add(delay_ns),
        }
    }

    /// Writes the value of a name, and resumes the task if that was the last value that it needed.
    pub fn write(
        &mut self,
        name: &str,
        source: StepSource,
        value: Bytes,
    ) -> Result<(), StoreError> {
        self.write_with(name, source, value, ValueDetails::default())
    }

    pub fn write_with(
        &mut self,
        name: &str,
        source: StepSource,
        value: Bytes,
        mut details: ValueDetails,
    ) -> Result<(), StoreError> {
        let wait = self.get_open(name)?;
        if let Some(wait) = &wait {
            self.count_as_ended(wait);
            if self.has_recovery() {
                details.began = Some(wait.values_before);
                details.was_awaited = wait.details.pending.is_none();
                details.is_handled |= wait.details.is_abandoned;
            }
        }
        let order = &mut details.placement.order;
        match source {
            StepSource::Worker | StepSource::Failure(_) => {}
            StepSource::Signal { .. } if wait.is_none() && self.has_order() => {
                *order = StepOrder::Optional
            }
            _ if *order == StepOrder::None => *order = self.waits.order,
            _ => {}
        }
        self.put(StepRow::Written(StepValue {
            name: name.into(),
            number: self.state.next_number,
            value,
            source,
            at_ns: self.now.wall_ns,
            attempt: self.task.attempt,
            child: wait.and_then(|wait| wait.child),
            details,
        }))
    }

    /// Ends a wait without a value.
    pub fn end_wait(&mut self, wait: OpenWait) -> Result<(), StoreError> {
        self.count_as_ended(&wait);
        self.put(StepRow::Open(OpenWait {
            deadline: None,
            attempt: 0,
            ..wait
        }))
    }

    fn count_as_ended(&mut self, wait: &OpenWait) {
        if self.task.awaits(wait) {
            self.totals.missing = self.totals.missing.saturating_sub(1);
            if self.totals.missing == 0 {
                self.resume();
            }
        }
    }

    /// Makes the task claimable if it is suspended. Its handler waits again for the values that are still missing.
    pub fn resume(&mut self) {
        if self.task.is_suspended() {
            self.totals.missing = 0;
            // Time spent suspended doesn't count as waiting for a worker.
            self.task.delay(self.now, self.now.wall_ns);
        }
    }

    fn add_to_timeline(&mut self, mut step: StepValue) {
        step.value = Bytes::new();
        match &mut step.source {
            StepSource::Pending { .. } => return,
            StepSource::Child { error, .. } => *error = Name::default(),
            StepSource::Failure(failure) => failure.message = Name::default(),
            _ => {}
        }
        let timeline = &mut self.totals.timeline;
        timeline.insert(
            timeline.partition_point(|other| other.number < step.number),
            step,
        );
        if timeline.len() > MAX_TIMELINE_STEPS {
            timeline.remove(0);
        }
    }

    /// Ends a wait or a step's backoff because of its deadline.
    pub fn time_out(&mut self, wait: OpenWait) -> Result<(), StoreError> {
        if wait.details.pending.is_some() {
            return self.end_wait(wait);
        }
        let deadline_ns = wait.deadline.map(|deadline| deadline.wall_ns);
        let details = ValueDetails {
            overdue_since_ns: deadline_ns
                .filter(|ns| *ns < self.now.wall_ns && self.has_recovery()),
            ..ValueDetails::default()
        };
        self.write_with(&wait.name, StepSource::Timeout, Bytes::new(), details)
    }

    /// Times out the waits that are due, earliest first. Returns the other waits.
    pub fn time_out_due(&mut self, waits: Vec<OpenWait>) -> Result<Vec<OpenWait>, StoreError> {
        let (mut due, open): (Vec<_>, _) =
            waits.into_iter().partition(|wait| wait.is_due(self.now));
        due.sort_by_key(|wait| wait.deadline.map(|deadline| deadline.steady_ns));
        due.into_iter().try_for_each(|wait| self.time_out(wait))?;
        Ok(open)
    }

    /// Resumes a task that may be suspended on a race, to which a deploy may have added an alternative. Workers that
    /// request no order rely on resuming only once their condition holds.
    pub fn resume_if_racing(&mut self) -> Result<(), StoreError> {
        let may_race = self.totals.missing == 1 && self.totals.names - self.totals.values > 1;
        if may_race
            && self.waits.order != StepOrder::None
            && rows::awaited(self.view, &self.before)?.len() > 1
        {
            self.resume();
        }
        Ok(())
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

    /// Gives the task all its attempts again, unless its handler is only cleaning up after a failure.
    pub fn record_progress(&mut self) {
        if self.task.extras.lost_leases.is_some() && self.view.has(crate::version::CRASH_COUNTS) {
            self.task.extras.edit(|extras| {
                extras
                    .lost_leases
                    .iter_mut()
                    .for_each(|lost| lost.crashes = 0)
            });
        }
        if self.task.extras.failures > 0
            && !self.task.is_dead()
            && self.state.caught_attempt != self.task.attempt
        {
            self.task.reset_failures();
        }
    }

    /// Records whether the handler handles cancellation.
    pub fn set_handles_cancel(&mut self, handles_cancel: bool) {
        self.cancellation.is_handled = handles_cancel || self.cancellation.is_delivered;
        self.cancellation.is_inherited = false;
        self.state.reports_caught |= handles_cancel;
    }

    /// Whether an operation reports a cancellation to the handler.
    pub fn must_deliver_cancel(&self, on_cancel: OnCancel) -> bool {
        match on_cancel {
            OnCancel::Stop | OnCancel::Defer => false,
            OnCancel::Strict => self.cancellation.is_canceling(),
            OnCancel::Raise | OnCancel::Always if self.state.is_compensating => false,
            OnCancel::Raise => self.cancellation.is_undelivered(),
            OnCancel::Always => self.cancellation.is_canceling(),
        }
    }

    pub fn deliver_cancel(&mut self, name: &str, on_cancel: OnCancel) -> Result<(), EditError> {
        self.check_fits(name, 0)?;
        self.cancellation.is_delivered = true;
        let mut details = ValueDetails::default();
        if matches!(on_cancel, OnCancel::Always | OnCancel::Strict) {
            details.placement.order = StepOrder::Sequential;
        }
        Ok(self.write_with(name, StepSource::Canceled, Bytes::new(), details)?)
    }

    /// Returns the task's new row, and the changes to other rows.
    pub fn into_parts(mut self) -> (Task, Vec<Change>) {
        if self.state.next_number == self.totals.values {
            self.state.next_number = 0;
        }
        self.task.extras = self.task.extras.with(|extras| {
            extras.steps = Some(Box::new(self.totals));
            extras.step_state = (self.state != StepState::default()).then(|| Box::new(self.state));
            extras.cancellation = self.cancellation;
            extras.waits = (self.waits != WaitTotals::default()).then(|| Box::new(self.waits));
        });
        (self.task, self.changes)
    }

    /// Returns the task's new row, and all changes.
    pub fn finish(self) -> (Arc<Task>, Vec<Change>) {
        let before = self.before.clone();
        let (after, mut changes) = self.into_parts();
        let after = Arc::new(after);
        changes.push(Change::Amend {
            before,
            after: after.clone(),
        });
        (after, changes)
    }
}
