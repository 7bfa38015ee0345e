//! Sizes automatic prefetch: how many tasks a stream delivers beyond its worker's free slots.
//!
//! The **window** is the number of short tasks that the worker has finished within the last few commit times. It grows
//! while slots wait for claims, stops at what the worker can process, and is empty soon after the slots stall. Dividing the
//! commit time by the run time would ignore both the worker's own overhead and the slots that long tasks occupy.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use uuid::Uuid;

const MAX_WINDOW: usize = 1000;
/// One commit time covers the claims in progress, and the others their variation.
const WINDOW_COMMITS: u32 = 3;
/// Covers the way to the worker and back, including its threads.
const WORKER_DELAY: Duration = Duration::from_millis(15);
/// Half of the time after which a worker returns a prefetched task. It bounds the window, and a short task's run time.
const MAX_EXPECTED_WAIT: Duration = Duration::from_millis(250);
/// A longer task loses less than a twentieth of its slot's time to a claim.
const SHORT_TASK_COMMITS: u32 = 20;
/// However fast the disk, a slot waits about this long for a claim.
const MIN_COMMIT: Duration = Duration::from_millis(1);
/// Within this many commits of a burst, the idle workers of all nodes have been woken and have filled their slots.
const SPREAD_COMMITS: u32 = 3;
/// A shorter backlog would gain too little to justify a buffer, so its workers hold no more tasks than slots.
const MIN_BACKLOG: u64 = 50;
/// The length of the moving averages, and the runs after which a function is known.
const SAMPLES: u32 = 8;
/// One very long run counts as this, so that it doesn't stop prefetching for long.
const MAX_SAMPLE: Duration = Duration::from_secs(1);
const MAX_FUNCTIONS: usize = 256;

#[derive(Default)]
struct MovingAverage {
    mean: Duration,
    samples: u32,
}

impl MovingAverage {
    fn add(&mut self, sample: Duration) {
        self.samples = SAMPLES.min(self.samples + 1);
        self.mean = (self.mean * (self.samples - 1) + sample.min(MAX_SAMPLE)) / self.samples;
    }
}

/// All times are those of the monotonic clock, and functions are identified by `rules::prefetch`.
#[derive(Default)]
pub struct Prefetch {
    commit: MovingAverage,
    run_times: BTreeMap<u32, MovingAverage>,
    /// The functions of the delivered tasks without an outcome.
    delivered: BTreeMap<Uuid, u32>,
    /// When the recent short tasks finished.
    finished: VecDeque<Duration>,
    /// Since when every claim has got all its tasks.
    backlog_since: Option<Duration>,
    /// The most tasks that this backlog has had.
    longest_backlog: u64,
}

impl Prefetch {
    pub fn window(&mut self, now: Duration) -> u64 {
        let span = MAX_EXPECTED_WAIT.min(self.commit.mean * WINDOW_COMMITS + WORKER_DELAY);
        while self.finished.front().is_some_and(|at| *at + span < now) {
            self.finished.pop_front();
        }
        match self.backlog_since {
            Some(since)
                if self.longest_backlog >= MIN_BACKLOG
                    && now >= since + self.commit.mean * SPREAD_COMMITS =>
            {
                self.finished.len() as u64
            }
            _ => 0,
        }
    }

    pub fn short_functions(&self) -> Vec<u32> {
        self.run_times
            .keys()
            .copied()
            .filter(|id| self.is_short(*id))
            .collect()
    }

    fn is_short(&self, function: u32) -> bool {
        let limit = MAX_EXPECTED_WAIT.min(self.commit.mean.max(MIN_COMMIT) * SHORT_TASK_COMMITS);
        self.run_times
            .get(&function)
            .is_some_and(|time| time.samples == SAMPLES && time.mean <= limit)
    }

    /// Records a claim that got all its tasks without waiting for them.
    pub fn record_claim(&mut self, took: Duration, now: Duration) {
        self.commit.add(took);
        self.backlog_since.get_or_insert(now.saturating_sub(took));
    }

    pub fn record_backlog(&mut self, tasks: u64) {
        self.longest_backlog = self.longest_backlog.max(tasks);
    }

    /// Stops prefetching until a backlog has lasted again.
    pub fn suspend(&mut self) {
        (self.backlog_since, self.longest_backlog) = (None, 0);
    }

    pub fn record_delivery(&mut self, uuid: Uuid, function: Option<u32>) {
        self.delivered
            .extend(function.map(|function| (uuid, function)));
        if !function.is_some_and(|function| self.is_short(function)) {
            // This task may occupy the only slot that was finishing tasks.
            self.finished.clear();
        }
    }

    /// Records that the worker has ended an attempt. A released task has no run time.
    pub fn record_outcome(&mut self, uuid: Uuid, run_time: Option<Duration>, now: Duration) {
        let Some(function) = self.delivered.remove(&uuid) else {
            return;
        };
        let Some(run_time) = run_time else {
            return self.finished.clear();
        };
        if self.run_times.len() == MAX_FUNCTIONS && !self.run_times.contains_key(&function) {
            self.run_times.clear();
        }
        self.run_times.entry(function).or_default().add(run_time);
        if self.is_short(function) {
            if self.finished.len() == MAX_WINDOW {
                self.finished.pop_front();
            }
            self.finished.push_back(now);
        }
    }

    pub fn record_lease_end(&mut self, uuid: Uuid) {
        self.delivered.remove(&uuid);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// One slot during a backlog, with commits of 5 ms.
    #[derive(Default)]
    struct Worker {
        prefetch: Prefetch,
        now: Duration,
        backlog: Option<u64>,
    }

    impl Worker {
        /// Returns the window afterwards.
        fn run(&mut self, tasks: usize, function: u32, run_time: Duration) -> u64 {
            for _ in 0..tasks {
                self.prefetch.record_backlog(self.backlog.unwrap_or(1000));
                self.prefetch.record_claim(5 * MS, self.now);
                self.prefetch.record_delivery(Uuid::nil(), Some(function));
                self.now += run_time;
                self.prefetch
                    .record_outcome(Uuid::nil(), Some(run_time), self.now);
            }
            self.prefetch.window(self.now)
        }
    }

    #[test]
    fn window_holds_a_few_commits_of_short_tasks() {
        let windows = [MS / 100, MS, 7 * MS, 90 * MS, 110 * MS]
            .map(|time| Worker::default().run(3000, 1, time));
        assert_eq!(windows, [1000, 31, 5, 1, 0]);
    }

    #[test]
    fn window_closes_when_slots_stall_or_a_task_returns() {
        let mut worker = Worker::default();
        worker.run(100, 1, MS);
        assert_eq!(worker.prefetch.window(worker.now + 31 * MS), 0);
        worker.run(100, 1, MS);
        worker.prefetch.record_delivery(Uuid::nil(), Some(1));
        worker
            .prefetch
            .record_outcome(Uuid::nil(), None, worker.now);
        assert_eq!(worker.prefetch.window(worker.now), 0);
    }

    #[test]
    fn long_and_unknown_functions_are_not_prefetched() {
        let mut worker = Worker::default();
        worker.run(20, 1, 500 * MS);
        worker.run(100, 2, MS);
        assert_eq!(worker.run(3, 3, MS), 0);
        assert_eq!(worker.prefetch.short_functions(), [2]);
    }

    #[test]
    fn one_slow_run_interrupts_prefetching_briefly() {
        let mut worker = Worker::default();
        worker.run(100, 1, MS);
        assert_eq!(worker.run(1, 1, 3_600_000 * MS), 0);
        assert!(worker.run(10, 1, MS) > 0);
    }

    #[test]
    fn burst_is_left_to_idle_workers_at_first() {
        let mut worker = Worker::default();
        worker.run(100, 1, MS);
        worker.prefetch.suspend();
        assert_eq!([worker.run(9, 1, MS), worker.run(1, 1, MS)], [0, 31]);
    }

    #[test]
    fn only_a_long_backlog_is_prefetched_but_to_its_end() {
        let mut worker = Worker::default();
        let windows = [49, 50, 1].map(|tasks| {
            worker.backlog = Some(tasks);
            worker.run(100, 1, MS)
        });
        assert_eq!(windows, [0, 31, 31]);
    }

    #[test]
    fn generated_function_names_use_bounded_memory() {
        let mut worker = Worker::default();
        (0..1000).for_each(|function| _ = worker.run(1, function, MS));
        assert!(worker.prefetch.run_times.len() <= MAX_FUNCTIONS);
    }
}
