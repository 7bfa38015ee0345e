//! Throttles work on many tasks in favour of client calls, which wait for every step in or before their own log entry.
//!
//! While calls are arriving, steps are small and use only a share of the time. The limit is a share rather than a rate,
//! because the cost of a task varies a hundredfold between machines and payloads, and the work must keep up with the
//! calls that cause it.

use std::time::Duration;

use bytes::Bytes;

use super::{Envelope, Node, NodeError};
use crate::clock;
use crate::proto::durable::command::Kind;
use crate::queue::Outcome;

/// The maximum number of tasks that one step examines.
pub const MAX_STEP_TASKS: u32 = 1000;
/// The minimum number of tasks in a step, however slow they are to process.
const MIN_STEP_TASKS: u32 = 16;
/// How long a step may take to apply, unless the rest of its log entry takes long, too.
const TARGET_STEP_TIME: Duration = Duration::from_micros(500);
/// How long after a call further calls are expected.
const CALL_ACTIVITY_WINDOW: Duration = Duration::from_secs(1);
/// The resolution of timers. Shorter pauses accumulate until they reach it.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// The ratio of the time that background work leaves for calls to the time that it uses itself.
const BACKGROUND_YIELD_FACTOR: u32 = 4;
/// Background work has low priority only for this long. After that it may be falling behind, so it uses half of the
/// time, like foreground work.
const LOW_PRIORITY_PERIOD: Duration = Duration::from_secs(300);

/// Paces the steps of one operation.
#[derive(Debug)]
pub struct StepThrottle {
    most: u32,
    /// The number of tasks that the next step examines, if calls are arriving.
    limit: u32,
    /// The pause that is due before the next step.
    owed: Duration,
    /// Until when the work has low priority, on the monotonic clock.
    patient_until: Duration,
}

impl StepThrottle {
    /// For work that a client is waiting for. Its first step has the full size, so that a small operation completes
    /// immediately.
    pub fn foreground(most: u32) -> Self {
        Self {
            most,
            limit: most,
            owed: Duration::ZERO,
            patient_until: Duration::ZERO,
        }
    }

    /// A foreground throttle for a call, which may be one of many calls with one step each. That step keeps its full
    /// size, so that the call is atomic, but it first pauses to make up for the previous step.
    pub fn for_call(node: &Node) -> Self {
        let rested_at = node.raft.step_times().rested_at;
        let owed = rested_at.saturating_sub(clock::monotonic());
        Self {
            owed: owed.min(MAX_PAUSE),
            ..Self::foreground(MAX_STEP_TASKS)
        }
    }

    /// For work that no client is waiting for.
    pub fn background() -> Self {
        Self {
            limit: MIN_STEP_TASKS,
            patient_until: clock::monotonic() + LOW_PRIORITY_PERIOD,
            ..Self::foreground(MAX_STEP_TASKS)
        }
    }

    /// Executes the command that `step` builds for a task limit, after a pause if one is due.
    ///
    /// # Errors
    /// As [`Node::execute`].
    pub async fn execute(
        &mut self,
        node: &Node,
        envelope: Envelope,
        step: impl FnOnce(u32) -> Kind,
    ) -> Result<Outcome, NodeError> {
        let called_at = node.raft.step_times().called_at;
        let is_felt = called_at.is_some_and(|at| clock::monotonic() < at + CALL_ACTIVITY_WINDOW);
        let (rest, limit) = self.next_step(is_felt);
        let rested_from = clock::monotonic();
        if !rest.is_zero() {
            tokio::time::sleep(rest).await;
        }
        let (began, before) = (clock::monotonic(), node.raft.step_times().worked);
        let outcome = node.execute_with_envelope(step(limit), envelope).await;
        let (ended, worked) = (clock::monotonic(), node.raft.step_times().worked - before);
        self.owed = self.owed.saturating_sub(began - rested_from);
        self.adapt(limit, worked, ended - began, ended);
        outcome
    }

    /// Executes a command for these tasks, which are in uuid order, and returns the number that turned out not to be due.
    pub(super) async fn execute_for_tasks(
        &mut self,
        node: &Node,
        mut uuids: &[Bytes],
        command: fn(Vec<Bytes>) -> Kind,
    ) -> Result<u64, NodeError> {
        let mut all_kept = 0;
        while !uuids.is_empty() {
            let step = |limit: u32| command(uuids.iter().take(limit as usize).cloned().collect());
            let Outcome::Purged { tasks, kept, .. } =
                self.execute(node, Envelope::default(), step).await?
            else {
                return Err(NodeError::unexpected_outcome());
            };
            all_kept += kept;
            let examined = usize::try_from(tasks + kept).unwrap_or(usize::MAX);
            uuids = uuids.get(examined..).unwrap_or_default();
        }
        Ok(all_kept)
    }

    /// The next step's pause and task limit.
    fn next_step(&mut self, is_felt: bool) -> (Duration, u32) {
        if !is_felt {
            self.owed = Duration::ZERO;
            return (Duration::ZERO, self.most);
        }
        match self.owed < MIN_PAUSE {
            true => (Duration::ZERO, self.limit),
            false => (self.owed, self.limit),
        }
    }

    /// Adjusts the pause and the limit after a step of `limit` tasks that took `worked` to apply, and `took` until its
    /// outcome arrived.
    fn adapt(&mut self, limit: u32, worked: Duration, took: Duration, now: Duration) {
        let left_times = match now < self.patient_until {
            true => BACKGROUND_YIELD_FACTOR,
            false => 1,
        };
        // Time spent on syncs, on other nodes, and on calls in the same entry counts as a pause.
        let left = took.saturating_sub(worked);
        let owed = (self.owed + worked * left_times).saturating_sub(left);
        self.owed = owed.min(MAX_PAUSE);
        let portion = TARGET_STEP_TIME.max(left / left_times);
        let fits = u128::from(limit) * portion.as_nanos() / worked.as_nanos().max(1);
        let most = self.most.min(2 * limit);
        self.limit = u32::try_from(fits).map_or(most, |fits| fits.max(MIN_STEP_TASKS).min(most));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn us(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    /// Simulates work from `now` on, whose tasks take `task_us` each and are processed in multiples of `bucket`. The
    /// rest of each log entry takes `entry_us`. Returns the number of tasks in the last step, and the percentage of the
    /// time that the steps used.
    fn run(
        mut steps: StepThrottle,
        now: Duration,
        (task_us, bucket): (u64, u32),
        entry_us: u64,
    ) -> (u32, u128) {
        let (mut all, mut own, mut tasks) = (Duration::ZERO, Duration::ZERO, 0);
        for step in 0..1000 {
            let (rest, limit) = steps.next_step(true);
            tasks = limit.next_multiple_of(bucket);
            let worked = us(task_us) * tasks;
            steps.owed -= rest;
            steps.adapt(limit, worked, worked + us(entry_us), now);
            // Skip the first steps, during which the step size converges.
            if step >= 100 {
                all += rest + worked + us(entry_us);
                own += worked;
            }
        }
        (
            tasks,
            (100 * own.as_nanos() + all.as_nanos() / 2) / all.as_nanos(),
        )
    }

    #[test]
    fn steps_are_short_and_take_their_share_whatever_a_task_costs() {
        let now = clock::monotonic();
        for (cost, entry_us, patient, awaited) in [
            ((5, 1), 300, (100, 20), (100, 50)),
            ((20, 1), 300, (25, 20), (25, 50)),
            ((400, 1), 300, (MIN_STEP_TASKS, 20), (MIN_STEP_TASKS, 50)),
            ((5, 1000), 300, (1000, 20), (1000, 50)),
            // A slow disk, or large batches.
            ((5, 1), 4000, (200, 20), (800, 50)),
            ((5, 1), 45_000, (MAX_STEP_TASKS, 10), (MAX_STEP_TASKS, 10)),
        ] {
            assert_eq!(
                run(StepThrottle::background(), now, cost, entry_us),
                patient
            );
            assert_eq!(
                run(
                    StepThrottle::foreground(MAX_STEP_TASKS),
                    now,
                    cost,
                    entry_us
                ),
                awaited
            );
        }
    }

    #[test]
    fn work_that_lasts_takes_half_of_the_time() {
        let steps = StepThrottle::background();
        let later = clock::monotonic() + LOW_PRIORITY_PERIOD;
        assert_eq!(run(steps, later, (5, 1), 300), (100, 50));
    }

    #[test]
    fn the_first_step_of_awaited_work_is_whole_and_so_are_all_without_calls() {
        assert_eq!(
            StepThrottle::foreground(250).next_step(true),
            (Duration::ZERO, 250)
        );
        let mut steps = StepThrottle::background();
        steps.adapt(MAX_STEP_TASKS, us(50_000), us(50_300), Duration::ZERO);
        assert_eq!(steps.next_step(true), (MAX_PAUSE, MIN_STEP_TASKS));
        assert_eq!(steps.next_step(false), (Duration::ZERO, MAX_STEP_TASKS));
    }
}
