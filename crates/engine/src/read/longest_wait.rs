//! Finds the longest current wait, which is a queue's latency.
//!
//! No wait began before its task's position in the claim order, so a search ends at the first position after the earliest
//! wait that it has found. Usually that is the first task's. But by submit time, retries and scheduled tasks that have
//! just become due are ahead of tasks that have waited for longer. An index by the start of the wait would cost every task
//! a second entry, so a long run of such tasks is bisected instead.

use std::sync::Arc;

use super::lane_heads;
use crate::queue::base::payloads::PayloadBudget;
use crate::store::rows::{ClaimOrder, Task};
use crate::store::{StoreError, View};

/// The tasks of a lane that are read in order, after the first of each priority.
const MAX_SCANNED: usize = 100;

/// When the longest wait among a lane's tasks that satisfy `counts` began, in nanoseconds since 1970, or `None` if none is
/// claimable. Each further priority decrements `looks`.
pub(super) fn of_lane(
    view: &(impl View + ?Sized),
    (queue, state): (&str, &str),
    looks: &mut usize,
    counts: impl Fn(&Task) -> bool,
) -> Result<Option<i64>, StoreError> {
    let next = lane_heads::waiting_tasks(view, queue, state);
    let mut search = Search {
        next: &next,
        counts: &counts,
        since_ns: i64::MAX,
        scans_left: MAX_SCANNED,
        budget: PayloadBudget::for_read(),
    };
    let mut heads = Vec::new();
    lane_heads::for_each_priority_head(&next, looks, |task| heads.push(search.see(task)))?;
    for head in heads {
        search.scan(head)?;
    }
    Ok((search.since_ns < i64::MAX).then_some(search.since_ns))
}

type Found = Result<Option<Arc<Task>>, StoreError>;

struct Search<'a> {
    next: &'a dyn Fn(Option<ClaimOrder>) -> Found,
    counts: &'a dyn Fn(&Task) -> bool,
    /// The earliest start of a wait so far.
    since_ns: i64,
    scans_left: usize,
    budget: PayloadBudget,
}

impl Search<'_> {
    fn see(&mut self, task: &Task) -> ClaimOrder {
        self.budget.charge(task);
        if (self.counts)(task) {
            self.since_ns = self.since_ns.min(task.waiting_since_ns());
        }
        task.claim_order()
    }

    /// Sees the next task of the same priority, and returns its position.
    fn see_next(&mut self, after: ClaimOrder) -> Result<Option<ClaimOrder>, StoreError> {
        if self.budget.is_spent() {
            return Ok(None);
        }
        let task = (self.next)(Some(after))?;
        let task = task.filter(|task| !task.priority == after.inverted_priority);
        Ok(task.map(|task| self.see(&task)))
    }

    fn scan(&mut self, mut at: ClaimOrder) -> Result<(), StoreError> {
        while at.queued_ns < self.since_ns {
            if self.scans_left == 0 {
                return self.bisect(at);
            }
            self.scans_left -= 1;
            match self.see_next(at)? {
                Some(next) => at = next,
                None => break,
            }
        }
        Ok(())
    }

    /// Finds the end of a run of tasks that became due after their submit. Each step halves the time that is left.
    fn bisect(&mut self, mut at: ClaimOrder) -> Result<(), StoreError> {
        let mut end_ns = self.since_ns;
        while at.queued_ns < end_ns {
            let middle = ClaimOrder {
                queued_ns: at.queued_ns.midpoint(end_ns).min(end_ns - 1),
                seq: u64::MAX,
                ..at
            };
            match self.see_next(middle)? {
                Some(next) if next.queued_ns < self.since_ns => at = next,
                _ => end_ns = middle.queued_ns,
            }
            end_ns = end_ns.min(self.since_ns);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Change, MemoryStore, ViewMut};

    /// The longest wait among tasks with these submit and due times.
    fn longest(times: impl IntoIterator<Item = (i64, i64)>) -> Option<i64> {
        let mut store = MemoryStore::new();
        for (submit_time_ns, not_before_ns) in times {
            let task = Task {
                submit_time_ns,
                not_before_ns,
                ..crate::testing::task(store.header().next_seq)
            };
            store.record(Change::Submit(Arc::new(task))).unwrap();
        }
        let task = crate::testing::task(0);
        of_lane(&store, (&task.queue, &task.current_state), &mut 0, |_| true).unwrap()
    }

    #[test]
    fn tasks_that_have_just_become_due_do_not_hide_a_longer_wait() {
        for reminders in [0, 1, 100, 101, 102, 3000] {
            let due = (0..reminders).map(|number| (number * 7, 90_000));
            let waiting = (0..50).map(|number| (60_000 + number, 0));
            assert_eq!(longest(due.chain(waiting)), Some(60_000), "{reminders}");
        }
    }

    #[test]
    fn a_retry_can_have_the_longest_wait() {
        for (retries, oldest) in [(80, 40), (500, 499)] {
            let due_ns = |number| if number == oldest { 1000 } else { 9000 };
            let due = (0..retries).map(|number| (number, due_ns(number)));
            assert_eq!(longest(due.chain([(2000, 0)])), Some(1000));
        }
    }
}
