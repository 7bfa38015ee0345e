//! The steps in which the leader processes due timers, when more tasks are due than a log entry handles before its
//! commands.
//!
//! The changes for each kind of timer are recorded before the next kind is read, because several timers of one task can
//! be due.

use super::{delayed, overdue_waits, start_deadline, timeout};
use crate::now::Now;
use crate::proto::durable::{Ripen, RunTimers};
use crate::queue::base::payloads::PayloadBudget;
use crate::queue::base::step::limit_or_default;
use crate::queue::handlers::holds;
use crate::queue::limits::group_review;
use crate::queue::{Outcome, cascade};
use crate::store::{Change, StoreError, ViewMut};

/// The work of a step so far.
struct StepProgress {
    tasks: usize,
    more: bool,
    /// Separate from the budget of the timers, so that a full step doesn't defer all of its cascading changes.
    cascades: PayloadBudget,
}

impl StepProgress {
    fn new(store: &impl ViewMut, more: bool) -> Self {
        Self {
            tasks: 0,
            more,
            cascades: PayloadBudget::for_step(store),
        }
    }

    fn record(
        &mut self,
        store: &mut impl ViewMut,
        (changes, more): (Vec<Change>, bool),
    ) -> Result<(), StoreError> {
        self.tasks += changes.len();
        self.more |= more;
        cascade::record_within(store, changes, &mut self.cascades)
    }

    /// Processes up to `limit` each of delays, start deadlines and overdue waits, in one queue or in all.
    fn promote_and_expire(
        &mut self,
        store: &mut impl ViewMut,
        queue: Option<&str>,
        now: Now,
        limit: usize,
        budget: &mut PayloadBudget,
    ) -> Result<(), StoreError> {
        self.record(
            store,
            delayed::promote_due(store, queue, now, limit, budget)?,
        )?;
        self.record(
            store,
            start_deadline::expire_due(store, queue, now, limit, budget)?,
        )?;
        let (tasks, more) = overdue_waits::move_due(store, queue, now, limit, budget)?;
        self.tasks += tasks;
        self.more |= more;
        Ok(())
    }

    fn into_outcome(self) -> Outcome {
        Outcome::Ripened {
            tasks: self.tasks as u64,
            more: self.more,
        }
    }
}

/// Runs the delays and expiry of all queues in the order in which they were due.
pub(crate) fn apply_in_due_order(
    store: &mut impl ViewMut,
    now: Now,
    ripen: Ripen,
) -> Result<Outcome, StoreError> {
    let mut progress = StepProgress::new(store, cascade::has_pending(store));
    let budget = &mut PayloadBudget::for_step(store);
    progress.promote_and_expire(store, None, now, limit_or_default(ripen.limit), budget)?;
    Ok(progress.into_outcome())
}

/// Runs the timers of the given queues. A share that one queue doesn't use goes to the following ones.
pub(crate) fn apply_by_queue(
    store: &mut impl ViewMut,
    now: Now,
    run: RunTimers,
) -> Result<Outcome, StoreError> {
    let limit = limit_or_default(run.limit);
    let mut progress = StepProgress::new(store, false);
    let budget = &mut PayloadBudget::for_step(store);
    for (done, queue) in run.queues.iter().enumerate() {
        let share = (limit.saturating_sub(progress.tasks) / (run.queues.len() - done)).max(1);
        if run.timeouts {
            let due = timeout::time_out_due(store, queue, now, (share, &run), budget)?;
            progress.record(store, due)?;
        } else {
            progress.promote_and_expire(store, Some(queue), now, share, budget)?;
        }
    }
    if run.ends_holds {
        let ended = holds::end_expired(store, limit);
        let more = ended.len() == limit;
        progress.record(store, (ended, more))?;
    }
    if !run.timeouts {
        cascade::record_all(store, group_review::advance(store, limit)?)?;
        progress.more |= cascade::has_pending(store) || group_review::has_pending(store);
    }
    Ok(progress.into_outcome())
}
