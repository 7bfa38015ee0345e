//! Finds runs in bounded steps: the indexed ones from the newest to the oldest, and then any older ones by name.

use std::ops::ControlFlow;

use crate::store::recent_runs::{RunPosition, run_of, run_position};
use crate::store::rows::{ExpiringKey, Name};
use crate::store::{StoreError, View};

/// The progress of a search for runs. The state may change between its steps.
#[derive(Debug)]
pub struct RunCursor {
    /// Only runs before this position remain.
    before: Option<RunPosition>,
    /// The last row that was read, once the index is exhausted.
    row: Option<Name>,
}

impl RunCursor {
    /// Starts before a position, or at the newest run.
    pub fn new(before: Option<RunPosition>) -> Self {
        Self { before, row: None }
    }

    /// Whether all remaining runs are older than those found so far.
    pub fn is_ordered(&self) -> bool {
        self.row.is_none()
    }

    /// Reads one index entry or row, and returns its run, if any. Breaks if no runs remain.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn step(
        &mut self,
        view: &(impl View + ?Sized),
    ) -> Result<ControlFlow<(), Option<(RunPosition, String)>>, StoreError> {
        let Some(after) = &self.row else {
            return Ok(self.step_in_index(view));
        };
        let next = view.next_expiring_row(after)?;
        let Some((key, row)) = next.filter(|(key, _)| ExpiringKey::parse_run(key).is_some()) else {
            return Ok(ControlFlow::Break(()));
        };
        let position = run_position(&key, &row.value);
        let position = position.filter(|at| self.before.is_none_or(|before| *at < before));
        let found = position.zip(run_of(&key).map(str::to_owned));
        self.row = Some(key);
        Ok(ControlFlow::Continue(found))
    }

    fn step_in_index(
        &mut self,
        view: &(impl View + ?Sized),
    ) -> ControlFlow<(), Option<(RunPosition, String)>> {
        if let Some(index) = view.recent_runs() {
            if let Some((position, key)) = index.last_before(self.before) {
                self.before = Some(position);
                return ControlFlow::Continue(run_of(key).map(|run| (position, run.to_owned())));
            }
            if index.is_complete() {
                return ControlFlow::Break(());
            }
        }
        self.row = Some(ExpiringKey::Run("").name());
        ControlFlow::Continue(None)
    }
}
