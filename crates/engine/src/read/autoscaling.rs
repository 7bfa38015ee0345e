//! Computes how many workers a set of queues needs, for an autoscaler.
//!
//! Each in-flight task occupies one of a worker's job slots. Waiting tasks require additional slots, to the extent that
//! the queues' settings allow them to be claimed. The result therefore never falls below the number of busy workers,
//! provided that each runs one job at a time.

use std::collections::BTreeMap;

use super::longest_wait;
use super::stage_attempts::StageAttempts;
use crate::now::Now;
use crate::queue::limits::queue_limits::worker_capacity;
use crate::store::rows::Task;
use crate::store::{StoreError, View, limit_capacity};

/// The maximum number of priorities that are scanned in a lane, in addition to the highest.
const MAX_PRIORITIES: usize = 1000;

/// A pool of identical workers, and its scaling targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerPool {
    /// The queues that they claim from.
    pub queues: Vec<String>,
    /// The state that they claim.
    pub state: String,
    /// The state that tasks are in while these workers hold them; if empty, the tasks that were claimed from `state` are
    /// theirs.
    pub working_state: String,
    /// How many tasks a worker runs concurrently; at least 1.
    pub jobs: u64,
    /// How many waiting tasks justify one more worker; at least `jobs`.
    pub tasks_per_worker: u64,
    /// If the oldest waiting task is older than this, proportionally fewer tasks justify one more worker. 0 means that
    /// age is ignored.
    pub max_age_ns: u64,
    /// The most slots that the tasks in flight occupy, if workers prefetch. The other tasks count as waiting.
    pub max_occupied: Option<u64>,
}

impl WorkerPool {
    /// Returns how many workers are needed now. `since_ns` is the earliest [`WorkerPool::waiting_since_ns`] of the queues,
    /// which doesn't affect whether the result is zero.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn desired_workers(
        &self,
        view: &dyn View,
        now: Now,
        since_ns: Option<i64>,
    ) -> Result<u64, StoreError> {
        let (mut in_flight, mut waiting) = (0, 0);
        // The remaining capacity of the limits that these queues share.
        let mut shared = BTreeMap::new();
        let mut attempts = StageAttempts::default();
        for queue in &self.queues {
            in_flight += match &*self.working_state {
                "" => attempts.count(view, queue, &self.state)?,
                state => view.counts().lane(queue, state).in_flight,
            };
            if view.controls().is_state_paused(queue, &self.state) {
                continue;
            }
            let (fitting, _) = view.admissible(queue, &self.state);
            let here = fitting.soon.min(worker_capacity(view, queue));
            waiting += self.cap_by_limits(view, now, queue, here, &mut shared)?;
        }
        let now_ns = now.wall_ns.max(view.header().now.wall_ns);
        let since_ns = since_ns.filter(|_| waiting > 0).unwrap_or(now_ns);
        let age_ns = now_ns.saturating_sub(since_ns).max(0).unsigned_abs();
        let running = self
            .max_occupied
            .map_or(in_flight, |slots| slots.min(in_flight));
        Ok(self.workers_for(running, waiting + (in_flight - running), age_ns))
    }

    /// Caps a stage's number of waiting tasks at the capacity of its limits without a key, and subtracts the result
    /// from the capacity that is left for the following queues.
    fn cap_by_limits(
        &self,
        view: &dyn View,
        now: Now,
        queue: &str,
        waiting: u64,
        left: &mut BTreeMap<u64, u64>,
    ) -> Result<u64, StoreError> {
        let limits = view.controls().limits().for_stage(queue, &self.state);
        let limits = limits.filter(|it| it.kept.stage.is_empty() || it.kept.stage == self.state);
        let limits: Vec<_> = limits.filter(|limit| limit.depth() == 0).collect();
        if limits.is_empty() || waiting == 0 {
            return Ok(waiting);
        }
        let first = match view.first_ready(queue, &self.state)? {
            // All keys are currently at their limits, but only briefly.
            None => view.next_group_head(queue, &self.state, None)?,
            first => first,
        };
        let costs = first.as_ref().and_then(|first| first.costs());
        let now_ns = now.at_least(view.header().now).steady_ns;
        let mut fit = waiting;
        for limit in &limits {
            let room = limit_capacity::of_limit(view, limit, "", costs, now_ns)?.soon;
            fit = fit.min(*left.entry(limit.kept.number).or_insert(room));
        }
        for limit in &limits {
            left.entry(limit.kept.number)
                .and_modify(|left| *left -= fit);
        }
        Ok(fit)
    }

    fn workers_for(&self, in_flight: u64, waiting: u64, age_ns: u64) -> u64 {
        // The age is measured in thousandths of `max_age_ns`.
        let too_old = match self.max_age_ns / 1000 {
            0 => 1000,
            part_ns => (age_ns / part_ns).max(1000),
        };
        let jobs = u128::from(waiting) * u128::from(self.jobs);
        let jobs = jobs.saturating_mul(u128::from(too_old));
        let jobs = jobs.div_ceil(1000 * u128::from(self.tasks_per_worker.max(1)));
        // No task needs more than one job slot.
        let jobs = u64::try_from(jobs).unwrap_or(u64::MAX).min(waiting);
        in_flight.saturating_add(jobs).div_ceil(self.jobs.max(1))
    }

    /// When the longest wait of a queue's claimable tasks began; `None` if there is none, or the pool ignores age.
    ///
    /// # Errors
    /// If the view can't be read.
    pub fn waiting_since_ns(
        &self,
        view: &dyn View,
        queue: &str,
    ) -> Result<Option<i64>, StoreError> {
        if self.max_age_ns == 0 || view.controls().is_state_paused(queue, &self.state) {
            return Ok(None);
        }
        let mut looks = MAX_PRIORITIES;
        let is_unpaused = |task: &Task| view.controls().function_pause(task).is_none();
        let found = longest_wait::of_lane(view, (queue, &self.state), &mut looks, is_unpaused)?;
        // Many paused tasks can hide the others of their priority.
        let next = match view.controls().pauses_functions(queue) {
            true => view.first_ready(queue, &self.state)?,
            false => None,
        };
        let next = next.map(|task| task.waiting_since_ns());
        Ok(found.into_iter().chain(next).min())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(jobs: u64, tasks_per_worker: u64) -> WorkerPool {
        WorkerPool {
            jobs,
            tasks_per_worker,
            max_age_ns: 60_000_000_000,
            ..WorkerPool::default()
        }
    }

    #[test]
    fn busy_workers_always_count() {
        let one_by_one = pool(1, 1);
        assert_eq!(one_by_one.workers_for(0, 0, 0), 0);
        assert_eq!(one_by_one.workers_for(3, 0, 0), 3);
        assert_eq!(one_by_one.workers_for(3, 4, 0), 7);
        assert_eq!(pool(1, 100).workers_for(3, 0, 0), 3);
        assert_eq!(pool(1, 100).workers_for(3, 1, 0), 4);
        assert_eq!(pool(1, 100).workers_for(3, 250, 0), 6);
    }

    #[test]
    fn workers_with_several_jobs_are_filled() {
        assert_eq!(pool(10, 10).workers_for(15, 5, 0), 2);
        assert_eq!(pool(10, 10).workers_for(15, 6, 0), 3);
        assert_eq!(pool(10, 100).workers_for(0, 1000, 0), 10);
        assert_eq!(pool(10, 100).workers_for(0, 1, 0), 1);
    }

    #[test]
    fn old_tasks_get_more_workers() {
        const S: u64 = 1_000_000_000;
        let needed = |age_s| pool(1, 100).workers_for(0, 200, age_s * S);
        assert_eq!([0, 60, 90, 120].map(needed), [2, 2, 3, 4]);
        // At most one worker per task, however old the tasks are.
        assert_eq!(needed(1_000_000), 200);
        assert_eq!(
            pool(1, 1).workers_for(u64::MAX, u64::MAX, u64::MAX),
            u64::MAX
        );
    }
}
